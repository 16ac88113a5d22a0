"""A Django service without any code for Kenger. Appends the id of each request to the file REQUEST_LOG."""

import os
import time

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse
from django.urls import path

#: Keeps requests in flight when the service is stopped.
WORK_SECONDS = 0.02

settings.configure(
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["*"],
    MIDDLEWARE=["django.middleware.common.CommonMiddleware"],
)


def echo(request: HttpRequest) -> HttpResponse:
    with open(os.environ["REQUEST_LOG"], "a", encoding="ascii") as log:
        log.write(request.headers["X-Test-Id"] + "\n")
    time.sleep(WORK_SECONDS)
    return HttpResponse(request.body)


def status(_: HttpRequest) -> HttpResponse:
    return HttpResponse("ok")


urlpatterns = [path("", echo), path("api/status", status)]
app = get_wsgi_application()
