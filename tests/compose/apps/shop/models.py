import os

from django.db import models


class Note(models.Model):
    text = models.TextField()
    if os.environ["SCHEMA"] != "0001":
        priority = models.IntegerField(default=0)
