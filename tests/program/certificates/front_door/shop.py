"""A Django site behind TLS. It redirects unless the gateway names the scheme, and checks CSRF tokens."""

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.middleware.csrf import get_token
from django.urls import path

settings.configure(
    ALLOWED_HOSTS=["shop.test"],
    MIDDLEWARE=["django.middleware.security.SecurityMiddleware", "django.middleware.csrf.CsrfViewMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
    SECURE_PROXY_SSL_HEADER=("HTTP_X_FORWARDED_PROTO", "https"),
    SECURE_SSL_REDIRECT=True,
)


def index(request):
    page = f"<title>shop</title><meta name=csrf content={get_token(request)}>"
    return HttpResponse(page + "<p>product</p>" * 200)


def order(request):
    return HttpResponse(request.body)


urlpatterns = [path("", index), path("order", order)]
application = get_wsgi_application()
