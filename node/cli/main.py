"""``raft-node``: the command line.

Each command's module is imported when the command runs, so that ``--help`` imports only click, and
commands that talk to a daemon never import libp2p.
"""

import importlib
import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NoReturn

import click

from node.cli.invocation import Invocation
from node.cli.options import Options, global_options
from node.cli.startup import skip_httpx_command_line
from node.manual_pages import page_path

_COMMANDS: Final = {
    "init": ("node.cli.init", "Create a folder for a new peer."),
    "daemon": ("node.cli.daemon", "Run the peer of a folder."),
    "reload": ("node.cli.reload", "Make a running daemon reload its settings."),
    "id": ("node.cli.peers", "Show a peer's ID, name and addresses."),
    "status": ("node.cli.status", "Show the leader, the members and how far they lag."),
    "usage": ("node.cli.usage", "Show what uses the space of each member."),
    "peers": ("node.cli.peers", "List, add, drain and remove members of the cluster."),
    "leader": ("node.cli.peers", "Transfer leadership to another peer."),
    "pin": ("node.cli.pin", "Add, remove and list pins, and see who holds them."),
    "add": ("node.cli.add", "Upload files or folders, and pin them."),
    "cat": ("node.cli.content", "Write a pinned file to standard output."),
    "ls": ("node.cli.content", "List a pinned folder."),
    "get": ("node.cli.content", "Save a pinned file or folder."),
    "ipfs": ("node.cli.health", "Collect garbage on the IPFS daemons."),
    "health": ("node.cli.health", "Show connections, metrics and alerts."),
    "check": ("node.cli.check", "Compare the pinsets of all members."),
    "migrate": ("node.cli.migrate", "Convert the folder of an IPFS Cluster (Go) peer, or back."),
    "recover-cluster": ("node.cli.recovery", "Continue after most voters are permanently lost."),
    "snapshot": ("node.cli.snapshot", "Save, check and restore a backup of the cluster."),
    "state": ("node.cli.state", "Export, replace or reset the pinset of a stopped peer."),
    "version": ("node.cli.peers", "Show a running peer's version."),
    "completion": ("node.cli.completion", "Print a script for completion with the Tab key."),
    "help": ("node.cli.help", "Show the list of commands, or the help of one."),
}
_HIDDEN_COMMANDS: Final = {"recover": ("node.cli.deprecated", "")}


class LazyGroup(click.Group):
    """A group that shows its help without importing its commands."""

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002 - click's signature
        return list(_COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:  # noqa: ARG002
        commands = _COMMANDS | _HIDDEN_COMMANDS
        if cmd_name not in commands:
            return None
        module, _ = commands[cmd_name]
        name = f"{cmd_name.replace('-', '_')}_command"
        command: click.Command = getattr(importlib.import_module(module), name)
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002
        with formatter.section("Commands"):
            formatter.write_dl([(name, text) for name, (_, text) in _COMMANDS.items()])

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        super().format_epilog(ctx, formatter)
        # click would wrap a long path, which then could not be copied.
        formatter.write(f"\n  Manual: {page_path('docs/index.md')}\n")


@click.group(
    cls=LazyGroup,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
    epilog="Exit codes: 0 done, 1 not done, 2 wrong arguments or configuration, 3 outcome unknown, "
    "4 no leader or no quorum, 5 daemon unreachable.",
)
@click.version_option(
    None, "--version", "-v", package_name="raft-over-libp2p", prog_name="raft-node"
)
@global_options
def cli(_options: Options) -> None:
    """Run and manage Python peers of an IPFS Cluster with Raft consensus.

    To start, run `raft-node init` and then `raft-node daemon`. That peer runs its own
    IPFS daemon. The other commands ask that peer, or the one given with --host.
    """


def main(arguments: Sequence[str] | None = None) -> NoReturn:
    """Run the command line and exit with a code of ``node.errors.ExitCode``."""
    from node.errors import ExitCode, NodeError

    skip_httpx_command_line()
    run = Invocation(sys.argv[1:] if arguments is None else list(arguments))
    try:
        code = cli.main(run.arguments, prog_name="raft-node", standalone_mode=False, obj=run)
    except click.ClickException as error:
        error.show()
        code = ExitCode.USAGE
    except click.Abort, KeyboardInterrupt:  # click turns only the first Ctrl-C into Abort.
        code = ExitCode.OUTCOME_UNKNOWN if run.may_have_changed else ExitCode.NOT_DONE
        _print_last(f"aborted: {run.describe()}")
    except NodeError as error:
        _print_error(str(error))
        code = error.exit_code
    except ModuleNotFoundError as error:
        from node.manual_pages import describe_missing_package

        _print_error(describe_missing_package(error))
        code = ExitCode.USAGE
    except BrokenPipeError:
        # The reader of the output ended (`pin ls | head`). Python would report it once more at exit.
        sys.stderr.close()
        code = ExitCode.DONE
    except OSError as error:
        from node.config.folder_access import explain

        _print_error(explain(error))
        code = ExitCode.USAGE if isinstance(error, PermissionError) else ExitCode.NOT_DONE
        if code is ExitCode.NOT_DONE and run.may_have_changed:
            code = ExitCode.OUTCOME_UNKNOWN
            _print_last(run.describe())
    except Exception, BaseExceptionGroup:
        # Python would exit with 1. trio can wrap Ctrl-C in a group, and an import in a RuntimeError.
        if not run.may_have_changed:
            raise
        from traceback import format_exc

        code = ExitCode.OUTCOME_UNKNOWN
        _print_last(format_exc() + run.describe())
    sys.exit(int(code or 0))


def _print_error(message: str) -> None:
    from node.escaping import escape_controls

    text = "\n".join(map(escape_controls, message.splitlines()))
    _print_last(click.style("error: ", fg="red") + text)


def _print_last(text: str) -> None:
    """Print on standard error. Neither a full disk nor another Ctrl-C may change the exit code."""
    with suppress(OSError, KeyboardInterrupt):
        click.echo(text, err=True)
    for name in ("stdout", "stderr"):
        try:
            if stream := getattr(sys, name):
                stream.flush()
        except OSError:
            setattr(sys, name, None)  # Python would flush it again, and then exit with 120.


if __name__ == "__main__":
    main()
