from raftsafe.node.delivery.actions import Send
from raftsafe.node.delivery.subscriber import Subscriber
from raftsafe.node.delivery.subscription import Subscription


def test_receipt_is_a_copy():
    asked = Subscription("shop", "web", "web-1", "i", agent="a/1", mode="init")
    subscriber = Subscriber(7, asked, {}, 1234, stale=False)
    subscriber.placed["shop/db"] = 3
    receipt = subscriber.receipt("safe-0")
    subscriber.placed["shop/db"] = 4
    assert dict(receipt.placed) == {"shop/db": 3}
    assert (receipt.pod, receipt.since_ms, receipt.mode, receipt.agent) == ("web-1", 1234, "init", "a/1")


def test_streams_of_one_process_have_the_same_key():
    one, again, other = (
        Subscriber(number, Subscription("shop", "web", "web-1", instance), {}, 0, stale=False)
        for number, instance in enumerate("iij")
    )
    assert one.key == again.key != other.key


def test_subscriber_uses_slots():
    subscriber = Subscriber(7, Subscription("shop", "web", "web-1", "i"), {}, 0, stale=False)
    assert not hasattr(subscriber, "__dict__")


def test_the_repr_of_an_action_omits_its_frame():
    assert "hunter2" not in repr(Send(1, b"hunter2"))
