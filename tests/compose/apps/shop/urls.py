import os

from django.http import HttpResponse
from django.urls import re_path

from shop.models import Note

NAME = os.environ["NAME"]


def respond(request, key):
    if request.method != "POST":
        return HttpResponse(" ".join(note.text for note in Note.objects.all()) if key else NAME)

    if "QUEUE" in os.environ:
        from shop.tasks import app

        app.send_task(f"store-{NAME}", [key])
    else:
        Note.objects.create(text=key)
    return HttpResponse()


urlpatterns = [re_path("(.*)", respond)]
