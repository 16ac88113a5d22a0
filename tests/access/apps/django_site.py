"""Responds with the kind of handler that Django has chosen."""

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path, re_path

settings.configure(ALLOWED_HOSTS=["*"], ROOT_URLCONF=__name__)
urlpatterns = [
    path("admin/users", lambda _: HttpResponse("restricted")),
    re_path(r"^(?:metrics$|api/keys$)", lambda _: HttpResponse("restricted")),
    re_path("", lambda _: HttpResponse("open")),
]
app = get_wsgi_application()
