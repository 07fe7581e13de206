"""Builds the OpenAPI 3.1 document from the route table and the types in model."""

import re
from http import HTTPStatus
from typing import Any, Final

import msgspec

from raftsafe.model import basic
from raftsafe.model.api.answers import Problem
from raftsafe.model.api.queries import ReadQuery
from raftsafe.model.api.requests import Nothing, Values
from raftsafe.model.api.routes import BACKUP_TYPE, ROUTES, STALE, AnyRoute, Need
from raftsafe.sidecar.wire.reasons import STATUS

Json = dict[str, Any]

_COMMON_ERRORS: Final = ("invalid", "unauthenticated", "forbidden", "internal")
_SUBDOMAIN: Final = "[a-z0-9](([.]?[a-z0-9-])*[.]?[a-z0-9])?"
"""basic.SUBDOMAIN without a lookahead, which the regular expressions of Go and of many generators lack."""
_NAMESPACE: Final[Json] = {"type": "string", "maxLength": 63, "pattern": f"^{basic.LABEL}$"}
_NAME: Final[Json] = {"type": "string", "maxLength": 253, "pattern": f"^{_SUBDOMAIN}$"}
_IDEMPOTENCY_KEY: Final[Json] = {
    "name": "Idempotency-Key",
    "in": "header",
    "required": False,
    "schema": {"type": "string", "minLength": 1, "maxLength": 255, "pattern": "^[ -~]*$"},
    "description": "If the same subject repeats a request with the same key, it is applied once and gets the same "
    "response. A different request with a key that this node has seen is rejected (422).",
}
_LIMITS: Final = {"Millis": basic.Millis, "Grants": basic.Grants, "Values": Values}
"""The types whose limits a schema can borrow by name. See raftsafe.model.basic.limits_of."""
_STALE_HEADER: Final[Json] = {
    "description": "true: this node has no quorum. Sent only if the response comes from its local copy.",
    "schema": {"enum": ["true", "false"]},
}


def document() -> Json:
    types = [Problem, *(model for route in ROUTES for model in (route.body, route.answer) if model is not Nothing)]
    references, components = msgspec.json.schema_components(types, ref_template="#/components/schemas/{name}")
    schemas = dict(zip(types, references, strict=True))
    components["Problem"]["properties"]["code"]["examples"] = sorted(STATUS)
    components["Attributes"]["description"] = "The attributes of a secret, such as its validity window."
    # The following rules span several fields, so msgspec cannot derive them from the types.
    generated = {"required": ["generate"], "properties": {"generate": {"type": "object"}}}
    components["Put"]["anyOf"] = [{"required": ["fields"]}, generated]
    components["Declared"]["anyOf"] = [{"required": ["fields"]}, {"required": ["sealed"]}, generated]
    components["Declared"]["not"] = {"required": ["fields", "sealed"]}
    components["Patch"]["minProperties"] = 1
    paths: Json = {}
    for route in ROUTES:
        item = paths.setdefault(route.path, _path_item(route.path))
        item[route.method.lower()] = _operation(route, schemas)
    bearer = "A Kubernetes user's token, or a service account token for the audience raftsafe-admin."
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "raftsafe admin API",
            "version": "1",
            "description": "Any node serves requests. A change is durable on a majority of the nodes before it is "
            "acknowledged. Each operation names the RBAC permissions that it requires, in the API group raftsafe.io.",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "security": [{"bearer": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {"bearer": {"type": "http", "scheme": "bearer", "description": bearer}},
            "schemas": {name: _simplify_schema(schema) for name, schema in components.items()},
        },
    }


def _path_item(path: str) -> Json:
    """Return the Path Item object for `path`, with its path parameters and no operations yet."""
    parameters = [
        {"name": name, "in": "path", "required": True, "schema": _NAMESPACE if name == "namespace" else _NAME}
        for name in re.findall(r"{(\w+)}", path)
    ]
    return {"parameters": parameters} if parameters else {}


def _operation(route: AnyRoute, schemas: dict[Any, Json]) -> Json:
    """Return the Operation object for a route. `schemas` has the schema reference of each type."""
    summary, _, description = route.doc.partition("\n\n")
    # Only the routes that accept an Idempotency-Key can return key_reused.
    parameters = [_IDEMPOTENCY_KEY] if "key_reused" in route.errors else []
    parameters += [_query_parameter(field) for field in msgspec.structs.fields(route.query)]
    operation: Json = {"operationId": route.operation, "summary": summary}
    paragraphs = [_permissions(route), description]
    operation["description"] = "\n\n".join(filter(None, paragraphs))
    if parameters:
        operation["parameters"] = parameters
    if route.body is not Nothing:
        operation["requestBody"] = {"required": not route.optional_body, "content": _content(route.body, schemas)}
    if route.open:
        operation["security"] = []
    return operation | {"responses": _responses(route, schemas)}


def _permissions(route: AnyRoute) -> str:
    """Say which permissions a route always requires. Its own text has those that depend on the request."""
    if route.open:
        return "Requires no token."
    if not route.needs:
        return ""
    return f"Requires {' and '.join(map(_permission, route.needs))}."


def _permission(need: Need) -> str:
    resource = f"{need.resource}/{need.subresource}" if need.subresource else need.resource
    name = f" (resource name `{need.name}`)" if need.name else ""
    return f"{need.verb} on {resource}{name}"


def _query_parameter(field: msgspec.structs.FieldInfo) -> Json:
    schema = _simplify_schema(msgspec.json.schema(field.type) | {"default": field.default})
    if isinstance(schema.get("type"), list):
        schema["type"] = schema["type"][0]  # a query has no null
    description = schema.pop("description")
    return {"name": field.name, "in": "query", "required": False, "schema": schema, "description": description}


def _responses(route: AnyRoute, schemas: dict[Any, Json]) -> Json:
    """Return the Responses object for a route: 200, and the status of each error that it can return."""
    responses: Json = {"200": {"description": "OK", "content": _content(route.answer, schemas)}}
    # These routes can respond from the node's local copy, which may be stale.
    if route.local or issubclass(route.query, ReadQuery):
        responses["200"]["headers"] = {STALE: _STALE_HEADER}
    error_content = (
        _content(str, schemas) if route.probe else {"application/problem+json": {"schema": schemas[Problem]}}
    )
    for status in sorted({STATUS[code] for code in (*route.errors, *(() if route.open else _COMMON_ERRORS))}):
        codes = ", ".join(code for code in STATUS if STATUS[code] == status)
        responses[str(status)] = {
            "description": HTTPStatus(status).phrase if route.probe else codes,
            "content": error_content,
        }
    return responses


def _content(kind: Any, schemas: dict[Any, Json]) -> Json:
    """Return the media type and schema for a body type: `bytes` is a backup, `str` is text, and all else is JSON."""
    if kind is bytes:
        return {BACKUP_TYPE: {"schema": {"type": "string", "format": "binary"}}}
    return {"text/plain" if kind is str else "application/json": {"schema": schemas[kind]}}


def _simplify_schema(schema: Json) -> Json:
    """Rewrite a schema from msgspec, recursively, into the form that client generators handle best.

    A nullable value gets a list of types, patterns have no lookahead, and empty defaults are omitted. The markers
    "x-documented" and "x-limits" (raftsafe.model.basic) are replaced by the constraints that they stand for.
    """
    result = {key: value for key, value in schema.items() if key != "title"}
    if not result.get("default"):
        result.pop("default", None)
    if not result.get("required"):
        result.pop("required", None)
    first, *others = result.get("anyOf", [{}])
    # Turn "anyOf: [X, null]" into X with the type [X, "null"].
    if others == [{"type": "null"}] and "type" in first:
        del result["anyOf"]
        result = first | result | {"type": [first["type"], "null"]}
    result |= result.pop("x-documented", {})
    if "x-limits" in result:
        limits = msgspec.json.schema(_LIMITS[result.pop("x-limits")])
        result |= {key: value for key, value in limits.items() if key not in ("type", "description")}
    if "pattern" in result:
        result["pattern"] = result["pattern"].replace(basic.SUBDOMAIN, _SUBDOMAIN).replace(basic.END, "$")
    if "description" in result:
        result["description"] = " ".join(result["description"].split())
    for key in ("items", "propertyNames", "additionalProperties"):
        if isinstance(result.get(key), dict):
            result[key] = _simplify_schema(result[key])
    if "properties" in result:
        result["properties"] = {name: _simplify_schema(child) for name, child in result["properties"].items()}
    return result
