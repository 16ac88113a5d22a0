"""A Django project with the interface of `notes.js`. Its variables stand for the differences between its versions."""
