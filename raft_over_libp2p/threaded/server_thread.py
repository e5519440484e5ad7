"""A thread that runs a server in trio, and takes calls from other threads.

Contract
--------
Only this thread touches the server and its state machine. Every call that is not cancelled reports its
outcome once, also if the server fails. A forked child has no such thread: its calls are refused, and it
neither stops nor wakes the parent's server.
"""

from __future__ import annotations

import inspect
import logging
import os
import threading
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future, InvalidStateError
from contextlib import AbstractAsyncContextManager, contextmanager, suppress
from functools import partial, update_wrapper
from queue import SimpleQueue
from typing import Any, Concatenate, TypeAlias

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.changes import Change, Changes
from raft_over_libp2p.errors import LocalProtocolError, OutcomeUnknown, ProposalRefused
from raft_over_libp2p.raft.raft import Raft
from raft_over_libp2p.threaded.mailbox import Mailbox
from raft_over_libp2p.types import Configuration, ServerID

AnyRaft: TypeAlias = Raft[Any, Any]
Report: TypeAlias = Callable[[Any, BaseException | None], object]
"""Receives the result of a call, or its error. It must not block or raise."""
Inbox: TypeAlias = "SimpleQueue[tuple[object, BaseException | None] | Callable[[], object]]"
"""What a thread gets while it waits for a call: functions to run, and then the outcome."""

_log = logging.getLogger(__name__)


class ServerThread[ServerT]:
    """Enters ``serving`` in a new thread, and leaves it after :meth:`stop`."""

    def __init__(self, serving: AbstractAsyncContextManager[ServerT]) -> None:
        self.started: Future[None] = Future()
        """Completed when the server takes calls, or with the error that prevented that."""
        self._ended: Future[None] = Future()
        self._end_reason = ""
        self.process_id = os.getpid()
        self._stop = trio.Event()
        self._starting = trio.CancelScope()
        self._has_started = False
        # If the thread has just ended, the caller runs the mailbox itself, and so gets its refusal.
        self._mailbox = Mailbox(lambda run: self._soon(run) or run())
        token: Future[trio.lowlevel.TrioToken] = Future()
        self._thread = threading.Thread(
            target=self._run, args=(serving, token), name="raft", daemon=True
        )
        try:
            self._thread.start()
            self._token = token.result()
        except KeyboardInterrupt:  # The caller gets no object that it could stop.
            token.add_done_callback(lambda _: token.result().run_sync_soon(self._request_stop))
            raise

    def _run(
        self, serving: AbstractAsyncContextManager[ServerT], token: Future[trio.lowlevel.TrioToken]
    ) -> None:
        try:
            error = trio.run(self._serve, serving, token)
        except BaseException as fatal:  # noqa: BLE001 - raised in the thread that waits
            error = fatal
        _complete(token, error=error)
        if not self.started.done():
            _complete(self.started, error=error)
            error = None
        elif error is not None:
            _log.error("the Raft server has stopped: %s", error)
        _complete(self._ended, error=error)

    async def _serve(
        self, serving: AbstractAsyncContextManager[ServerT], token: Future[trio.lowlevel.TrioToken]
    ) -> BaseException | None:
        token.set_result(trio.lowlevel.current_trio_token())
        failure = None
        # Calls outlive the server, so that it can tell each of them its outcome.
        async with trio.open_nursery() as self._calls:
            try:
                with self._starting:
                    async with serving as self.server:
                        self._has_started = True
                        _complete(self.started)
                        await self._stop.wait()
            except Exception as error:  # noqa: BLE001 - returned
                failure = error
            finally:
                self._end_reason = f"this server is shut down: {failure or 'its block was left'}"
            self._calls.cancel_scope.relative_deadline = limits.LAST_CALLS_S
        return failure

    def stop(self) -> Future[None]:
        """Stop the server. The future has the error that stopped it earlier, if there was one."""
        if self._is_in_child():
            nothing: Future[None] = Future()
            nothing.set_result(None)
            return nothing
        self._soon(self._request_stop)
        return self._ended

    def _request_stop(self) -> None:
        self._stop.set()
        if not self._has_started:
            self._starting.cancel()

    def start(self, call: Callable[[ServerT], object], report: Report) -> Callable[[], object]:
        """Run ``call`` in the server's thread, and await its result if that is awaitable.

        Returns a function that cancels the call.

        Raises:
            LocalProtocolError: the caller is in the server's thread, and would wait for itself. Or the
                caller is in a forked child.

        """
        self._check_process()
        if threading.current_thread() is self._thread:
            raise LocalProtocolError(
                "nothing was done: a state machine, a view or a function of run() must not call its own "
                "server, because it would wait for itself. In run(), use the function's argument"
            )
        scope = trio.CancelScope()
        if self._end_reason:
            report(None, ProposalRefused(self._end_reason))
        else:
            self._mailbox.post(self._start_call, call, report, scope)
        return partial(self._soon, scope.cancel)

    def run(self, call: Callable[[ServerT], object], inbox: Inbox | None = None) -> Any:  # noqa: ANN401 - the result of ``call``
        """Do as :meth:`start`, and block until the call returns or raises.

        Meanwhile this thread runs the functions that the server puts into ``inbox``.
        """
        # Not a Future: Ctrl-C can leave its lock acquired, which would block the server's thread.
        arrived: Inbox = inbox or SimpleQueue()
        cancel = self.start(call, lambda result, error: arrived.put((result, error)))
        try:
            while callable(message := arrived.get()):
                message()
        except BaseException:  # Ctrl-C, or the error of another signal handler
            cancel()
            raise
        result, error = message
        if error is not None:
            raise error
        return result

    def changes[T](self, *view: Callable[[], T]) -> Iterator[Change[T, Any]]:
        """Yield the items of the server's ``changes(*view)``, and block while there is none."""
        fetch = change_fetcher(*view)
        with suppress(ProposalRefused):  # the server is shut down
            while (change := self.run(fetch)) is not None:
                yield change

    def running_server(self) -> ServerT:
        """Return the server, whose immutable values any thread may read. Raises if it has stopped."""
        self._check_process()
        if self._end_reason:
            raise ProposalRefused(self._end_reason)
        return self.server

    def _check_process(self) -> None:
        if self._is_in_child():
            raise LocalProtocolError(
                f"nothing was done: this server runs in process {self.process_id}, and a forked "
                "child cannot call it"
            )

    def _is_in_child(self) -> bool:
        return os.getpid() != self.process_id

    def _soon(self, function: Callable[[], object]) -> bool:
        """Schedule ``function`` in the server's thread. Return False if that has ended."""
        if self._is_in_child():
            return False
        try:
            self._token.run_sync_soon(function)
        except trio.RunFinishedError:
            return False
        return True

    def _start_call(
        self, call: Callable[[ServerT], object], report: Report, scope: trio.CancelScope
    ) -> None:
        if self._end_reason:
            report(None, ProposalRefused(self._end_reason))
        else:
            self._calls.start_soon(self._call, call, report, scope, name="call of another thread")

    async def _call(
        self, call: Callable[[ServerT], object], report: Report, scope: trio.CancelScope
    ) -> None:
        try:
            with scope:
                result = call(self.server)
                report(await result if inspect.isawaitable(result) else result, None)
        except StopIteration:  # asyncio's futures do not accept it
            report(None, RuntimeError("the function raised StopIteration"))
        except (Exception, KeyboardInterrupt, SystemExit) as error:  # noqa: BLE001 - raised in the caller
            report(None, error)
        except BaseException:
            report(None, OutcomeUnknown("the server stopped during the call"))
            raise


@contextmanager
def running[ServerT](
    serving: AbstractAsyncContextManager[ServerT],
) -> Iterator[ServerThread[ServerT]]:
    """Run ``serving`` in a thread until the block ends. Raises the errors of its start and of its end."""
    thread = ServerThread(serving)
    try:
        thread.started.result()
        yield thread
    finally:
        thread.stop().result()


def check_host(host: object, *, is_strict: bool) -> None:
    """Raise ``TypeError`` for a host that runs in another thread, whose tasks a server would corrupt.

    A host object from ``open_host`` is always running. A plain py-libp2p host may not have been started,
    and ``AsyncioRaft`` and ``BlockingRaft`` have always accepted one. So only ``is_strict`` refuses it.
    """
    is_own = hasattr(host, "set_bare_stream_handler")
    if is_own or (is_strict and not isinstance(host, AbstractAsyncContextManager)):
        raise TypeError(
            f"host must be a context manager, such as open_host(...), not {type(host).__name__}. "
            "The server enters it in its own thread, so do not enter it yourself"
        )


def _complete(future: Future[Any], error: BaseException | None = None) -> None:
    """Complete ``future``, unless it is completed or cancelled already."""
    with suppress(InvalidStateError):
        if error is None:
            future.set_result(None)
        else:
            future.set_exception(error)


class ServerHandle:
    """The part of ``Raft`` that any thread can read without waiting: single, immutable values."""

    def __init__(self, thread: ServerThread[AnyRaft]) -> None:
        self._thread = thread

    @property
    def server_id(self) -> ServerID:
        """The peer ID of this server."""
        return self._thread.server.server_id

    @property
    def is_leader(self) -> bool:
        """Whether this server considers itself the leader."""
        return self._thread.server.is_leader

    def leader(self) -> ServerID | None:
        """Return the leader, or None if this server does not know it."""
        return self._thread.server.leader()

    def configuration(self) -> Configuration:
        """Return the latest configuration, which may not be committed yet."""
        return self._thread.server.configuration()


def blocking_method[**P, T](
    method: Callable[Concatenate[Any, P], Awaitable[T]],
) -> Callable[Concatenate[Any, P], T]:
    """Return ``method`` of a server as a method of its blocking form, which must have ``run``."""

    def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:  # noqa: ANN401
        result: T = self.run(lambda server: method(server, *args, **kwargs))
        return result

    describe_as(call, method)
    return call


def describe_as(wrapper: Callable[..., object], method: Callable[..., object]) -> None:
    """Give ``wrapper`` the name and the signature of a server's ``method``, for ``help``."""
    update_wrapper(wrapper, method, assigned=("__name__",))
    # Python's warning about a forgotten await shows the qualified name.
    wrapper.__qualname__ = method.__name__
    summary = (method.__doc__ or "").partition("\n")[0]
    wrapper.__doc__ = f"{summary} See :meth:`{method.__qualname__}`."


def describe_like(
    wrapper: Callable[..., object], model: Callable[..., object], result: str
) -> None:
    """Give ``wrapper`` the name, text and arguments of ``model``, for ``help``, and its own ``result``."""
    update_wrapper(wrapper, model, assigned=("__name__", "__doc__"))
    vars(wrapper)["__signature__"] = inspect.signature(model).replace(return_annotation=result)


def change_fetcher[T](*view: Callable[[], T]) -> Callable[[Any], Awaitable[Change[T, Any] | None]]:
    """Return a function with which another thread reads a server's changes, one at a time.

    Its first call subscribes with ``server.changes(*view)``. It returns None after the last change.
    """
    changes: Changes[T, Any] | None = None

    async def fetch(server: Any) -> Change[T, Any] | None:  # noqa: ANN401 - a ``Raft`` or a ``Consensus``
        nonlocal changes
        changes = changes or server.changes(*view)
        return await anext(changes, None)

    return fetch
