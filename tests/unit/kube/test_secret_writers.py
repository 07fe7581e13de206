"""Who keeps writing a Kubernetes Secret, by its metadata."""

import random

import pytest

from raftsafe.kube.secret_writers import Writer, writer_of

HELM = {"labels": {"app.kubernetes.io/managed-by": "Helm"}, "annotations": {"meta.helm.sh/release-name": "web"}}
SEALED = {"apiVersion": "bitnami.com/v1alpha1", "kind": "SealedSecret", "name": "db"}


@pytest.mark.parametrize(
    ("metadata", "expected"),
    [
        ({}, None),
        ({"labels": {"eck.k8s.elastic.co/owner-name": "search"}}, Writer("the ECK operator", True)),
        ({"name": "app.db.credentials.postgresql.acid.zalan.do"}, Writer("Zalando's Postgres operator", True)),
        (
            {"annotations": {"sealedsecrets.bitnami.com/skip-set-owner-references": "true"}},
            Writer("Sealed Secrets", True),
        ),
        ({"managedFields": [{"manager": "db-operator", "fieldsV1": {"f:data": {}}}]}, Writer("db-operator", True)),
        ({"managedFields": [{"manager": "db-operator", "fieldsV1": {"f:metadata": {}}}]}, None),
        ({"managedFields": [{"manager": "helm-controller", "fieldsV1": {"f:data": {}}}]}, None),
        (HELM, Writer("the Helm release web", False)),
        ({"labels": HELM["labels"]}, Writer("Helm", False)),
        (HELM | {"ownerReferences": [SEALED]}, Writer("the controller of SealedSecret db", True)),
        (HELM | {"labels": {"controller.cert-manager.io/fao": "true"}}, Writer("cert-manager", True)),
        ({"labels": {"kustomize.toolkit.fluxcd.io/name": "apps"}}, Writer("Flux", False)),
        ({"annotations": {"reflector.v1.k8s.emberstack.com/reflects": "a/b"}}, Writer("Reflector", True)),
        ({"annotations": {"reflector.v1.k8s.emberstack.com/reflection-allowed": "true"}}, None),
        ({"annotations": {"sealedsecrets.bitnami.com/managed": "false"}}, None),
        ({"ownerReferences": [{"apiVersion": "batch/v1", "kind": "Job", "name": "once"}]}, None),
    ],
)
def test_writer(metadata, expected):
    assert writer_of(metadata) == expected


def test_any_shape_is_accepted_and_only_names_are_quoted():
    rng = random.Random(1)
    keys = [*SEALED, *HELM["labels"], *HELM["annotations"], "controller"]

    def shape(depth):
        leaves = [None, 1, "a.io/v1", "web", "\x1b[2J", "web\n"]
        return rng.choice([{key: shape(depth - 1) for key in keys}, [shape(depth - 1)], shape(0)] if depth else leaves)

    found = [writer_of({key: shape(2) for key in (*HELM, "ownerReferences")}) for _ in range(200)]
    assert any(found)
    assert all(writer.name.isprintable() for writer in found if writer)
