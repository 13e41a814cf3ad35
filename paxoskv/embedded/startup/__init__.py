"""This folder comes first in the PYTHONPATH of an embedded node, so that Python runs its `sitecustomize`."""
