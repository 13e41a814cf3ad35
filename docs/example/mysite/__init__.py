"""The project, as `django-admin startproject` lays it out."""
