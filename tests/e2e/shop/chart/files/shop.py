"""The shop's web server: Django with production settings. It knows nothing of raftsafe.

/checkout pays at the provider with API_KEY, and /healthz does not use the key.
"""

import os
import time
from http.client import HTTPConnection, HTTPException

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

settings.configure(
    SECRET_KEY="made-up",
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["shop.example"],
    SECURE_SSL_REDIRECT=True,
    SECURE_PROXY_SSL_HEADER=("HTTP_X_FORWARDED_PROTO", "https"),
    MIDDLEWARE=["django.middleware.security.SecurityMiddleware", "django.middleware.common.CommonMiddleware"],
    USE_I18N=False,
)


def checkout(request):
    provider = HTTPConnection(os.environ["PROVIDER_HOST"], int(os.environ["PROVIDER_PORT"]))
    caller = f"/{os.environ['NAMESPACE']}/{os.environ['WORKLOAD']}"
    try:
        provider.request("GET", caller, headers={"X-Key": os.environ["API_KEY"]})
        is_paid = provider.getresponse().status == 200
    except OSError, HTTPException:
        return HttpResponse(status=503)
    finally:
        provider.close()
    return HttpResponse(status=200 if is_paid else 500)


def healthz(request):
    return HttpResponse()


urlpatterns = [path("checkout", checkout), path("healthz", healthz)]
application = get_wsgi_application()

# gunicorn has opened its port already, so requests wait meanwhile.
time.sleep(int(os.environ["WARM_UP_SECONDS"]))
