"""When a node reports that the API server rejects its tokens."""

from raftsafe.node.kube.own_token import OwnToken


def test_concurrent_rejections_of_one_token_do_not_count_against_the_spare(tmp_path):
    main, spare = tmp_path / "token", tmp_path / "token-spare"
    spare.touch()
    token = OwnToken(main)
    token.record_status(main, 401)
    token.record_status(main, 401)
    assert token.file == spare and not token.is_rejected
    token.record_status(spare, 401)
    assert token.is_rejected
