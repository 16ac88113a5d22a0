"""A Django site that accepts only its public host name, as in production. With BROKEN=true, its view fails."""

import os

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse
from django.urls import path

settings.configure(
    ALLOWED_HOSTS=["localhost"],
    MIDDLEWARE=["django.middleware.common.CommonMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
)


def index(_request: HttpRequest) -> HttpResponse:
    if os.environ["BROKEN"] == "true":
        raise ConnectionError("no database")
    return HttpResponse("ok")


urlpatterns = [path("", index), path("api/status", index)]
application = get_wsgi_application()
