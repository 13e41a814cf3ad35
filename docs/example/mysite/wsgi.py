"""Starts a web worker. Commands, the shell and tests do not import this file, so they run no jobs."""

import os

from django.core.wsgi import get_wsgi_application

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "mysite.settings")
application = get_wsgi_application()

from shop.jobs import jobs  # noqa: E402 - Django must be set up first

jobs.start()
