"""A Django site whose start page needs a login. The variable DEFECT breaks it."""

import os

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.middleware.csrf import get_token
from django.shortcuts import redirect
from django.urls import path

VERSION = os.environ["VERSION"]
DEFECT = os.environ["DEFECT"]

settings.configure(
    ALLOWED_HOSTS=[".localhost"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
    SESSION_ENGINE="django.contrib.sessions.backends.signed_cookies",
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.common.CommonMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
    ],
)


def page(content):
    if DEFECT == "pages":
        raise RuntimeError("no such template")
    # The stylesheet is a dead reference in both versions. Django redirects /help to /help/.
    head = f'<!doctype html><link rel="stylesheet" href="/static/shop.{VERSION}.css">'
    return HttpResponse(f'{head}<h1>{VERSION}</h1><a href="/help">Help</a>{content}')


def home(request):
    return page("<output>welcome</output>") if "user" in request.session else redirect("/login?next=/")


def login(request):
    if request.method == "POST" and DEFECT != "passwords":
        request.session["user"] = "ann"
        return redirect("/")

    error = "wrong password" if request.method == "POST" else ""
    token = f'<input type="hidden" name="csrfmiddlewaretoken" value="{get_token(request)}">'
    return page(f'<form method="post">{token}<button>Log in</button></form><output>{error}</output>')


urlpatterns = [
    path("", home),
    path("login", login),
    path("help/", lambda _: page("Help")),
    path("health", lambda _: HttpResponse()),
]
app = get_wsgi_application()
