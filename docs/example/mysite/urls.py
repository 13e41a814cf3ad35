"""The pages."""

from django.urls import path
from shop import views

urlpatterns = [path("", views.home), path("order/<slug:customer>", views.order)]
