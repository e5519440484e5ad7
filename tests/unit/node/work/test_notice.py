"""A notice reaches its listeners."""

from node.work.notice import Notice


def test_listeners_hear_later_notices_at_once_and_in_order():
    notice, heard = Notice(), []
    notice.send("early")
    notice.listen(lambda news: heard.append((1, news)))
    notice.listen(lambda news: heard.append((2, news)))

    notice.send("late")

    assert heard == [(1, "late"), (2, "late")]
