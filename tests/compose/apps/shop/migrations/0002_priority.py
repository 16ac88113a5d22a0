import os
import time
from pathlib import Path

from django.db import migrations, models

IS_SLOW = "SLOW_MIGRATION" in os.environ


def wait(*_):
    while IS_SLOW and not Path("/go").exists():
        time.sleep(1)


class Migration(migrations.Migration):
    """A slow one is not atomic, so it cannot run again after a kill. The old version tolerates only its column."""

    atomic = not IS_SLOW
    dependencies = (("shop", "0001_initial"),)
    operations = (
        migrations.AddField("Note", "priority", models.IntegerField(default=0, null=IS_SLOW)),
        migrations.RunPython(wait),
    )
