import os

from django.db import migrations, models

SECONDS = int(os.environ.get("MIGRATION_SECONDS", "0"))


class Migration(migrations.Migration):
    """A slow one is not atomic, so it cannot run again after a kill. The old version tolerates only its column."""

    atomic = not SECONDS
    dependencies = (("shop", "0001_initial"),)
    operations = (
        migrations.AddField("Note", "priority", models.IntegerField(default=0, null=bool(SECONDS))),
        migrations.RunSQL(f"SELECT pg_sleep({SECONDS})"),
    )
