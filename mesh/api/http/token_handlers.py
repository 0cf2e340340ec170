"""Operations on who may come in by HTTP."""

from __future__ import annotations

import secrets
from typing import Final, TypedDict

from capability.bodies import CAVEAT_SESSION, SESSION
from capability.ids import WorknodeId, session_id
from capability.limits import CHAIN_DEPTH_MAX
from capability.permissions import ALL, DELEGATE, READ
from mesh.core.errors import Conflict, MeshError, Precondition, UsageError
from mesh.features.automation.expiry import clean_up
from mesh.node.node import Node
from mesh.operations.args import TokenCreateArgs, TokenListArgs, TokenRevokeArgs, UiArgs
from mesh.operations.context import Context
from mesh.operations.specs.tokens import MAY
from mesh.operations.token_scope import tokens_of
from mesh.operations.tokens import CODE_PREFIX, PAGE_PREFIX, Token, Tokens, unknown
from mesh.worknode.resolve import resolve
from mesh.worknode.text import id_text, iso, parse_duration

#: What the code of `mesh ui` is for, and how long; and the token that a page gets for it.
ENTER: Final = "enter"
CODE_MS: Final = 600_000
PAGE: Final = "page"
PAGE_MS: Final = 30 * 86_400_000
#: Browsers with a token; a further one takes the place of the oldest. A guess.
PAGES_MAX: Final = 16
#: Of a session's name as much as a label holds in any alphabet.
_LABEL_CHARACTERS: Final = 16


class TokenView(TypedDict):
    """An HTTP token without its secret."""

    name: str
    session: str
    may: list[str]
    under: str | None
    created_at: str
    expires_at: str


class NewToken(TokenView):
    """A new token with its secret, which is shown only once."""

    token: str


class UiResult(TypedDict):
    """A single-use sign-in link for the web UI."""

    url: str
    expires_at: str


async def token_create(context: Context, args: TokenCreateArgs) -> NewToken:
    may = args["may"] or ("work",)
    if wrong := unknown(may, MAY):
        raise UsageError(
            f"{wrong[0]!r:.60} is no operation", hint=f"say {', '.join(MAY)} or `create`, `done`, …"
        )
    ttl_ms = 1_000 * parse_duration(args["ttl"])
    if ttl_ms == 0:
        raise UsageError("ttl is 0: nobody could use the token")
    now_ms = context.node.now().wall_ms
    name = args["name"] or f"token-{secrets.token_hex(3)}"
    if name.startswith((CODE_PREFIX, PAGE_PREFIX)):
        context.warn(f"a token named {name!r} is treated as a browser's: it acts as a person")
    session = args["as"] or name
    under = args["under"] and resolve(context.node.replica, args["under"])
    if under:
        perms = READ if set(may) == {"read"} else ALL
        await confine_session(context.node, session, under, perms, exp_ms=now_ms + ttl_ms)
    secret, token = Tokens.of(context.node.home.path).create(
        name,
        session=session,
        may=may,
        now_ms=now_ms,
        expires_ms=now_ms + ttl_ms,
        under=id_text(under) if under else "",
    )
    return {"token": secret, **_shown(token)}


async def confine_session(
    node: Node, session: str, under: WorknodeId, perms: int, *, exp_ms: int
) -> None:
    """
    Give a session of this node a grant for one part of the mesh, and nothing besides.

    Raises:
        Conflict: The session has worked without such a bound.
        Denied: This node may pass nothing on there.
    """
    standing, held = node.replica.writer.standing, session_id(session)
    if standing.is_free(held):
        raise Conflict(
            f"the session {session!r:.80} has rights everywhere", hint="take another: --as SESSION"
        )
    mine = next(iter(standing.candidates(b"", node.now())), None)
    await node.issue_grant(
        node.node_key,
        akind=SESSION,
        scopes=(under,),
        perms=perms & ~DELEGATE & (mine.perms if mine is not None else 0),
        max_depth=CHAIN_DEPTH_MAX,
        exp_ms=exp_ms,
        caveats=((CAVEAT_SESSION, held),),
        label=session[:_LABEL_CHARACTERS],
    )


async def token_list(context: Context, _: TokenListArgs) -> list[TokenView]:
    valid = Tokens.of(context.node.home.path).valid(context.node.now().wall_ms)
    return [_shown(token) for token in valid]


async def token_revoke(context: Context, args: TokenRevokeArgs) -> TokenView:
    token = tokens_of(context.node).revoke(args["name"], context.node.now().wall_ms)
    try:
        await clean_up(context.node)
    except MeshError as error:
        context.warn(f"its claims and triggers end when the node can write again: {error.message}")
    return _shown(token)


async def ui(context: Context, _: UiArgs) -> UiResult:
    """
    The page's address, with a code behind the `#`, which no server is sent.

    Whoever asks for it is at the page who he is at his terminal.

    Others on this machine may see what a browser is started with, so the code is good once: the
    page has it exchanged for a token of its own.
    """
    if context.web is None:
        raise Precondition("the node is not running", hint="start it: mesh up")
    url = await context.web()
    now_ms = context.node.now().wall_ms
    code, token = Tokens.of(context.node.home.path).create(
        f"{CODE_PREFIX}{secrets.token_hex(3)}",
        session=context.session or PAGE,
        may=(ENTER,),
        now_ms=now_ms,
        expires_ms=now_ms + CODE_MS,
    )
    return {"url": f"{url}/#{code}", "expires_at": iso(token.expires_ms)}


def enter(tokens: Tokens, code: Token, now_ms: int) -> str:
    """A page's own token in exchange for the *code* of `mesh ui`. Raises NotFound, BackPressure."""
    tokens.revoke(code.name, now_ms)
    pages = [token for token in tokens.valid(now_ms) if token.name.startswith(PAGE_PREFIX)]
    for token in pages[: 1 - PAGES_MAX]:
        tokens.revoke(token.name, now_ms)
    secret, _ = tokens.create(
        f"{PAGE_PREFIX}{secrets.token_hex(3)}",
        session=code.session,
        may=("work",),
        now_ms=now_ms,
        expires_ms=now_ms + PAGE_MS,
    )
    return secret


def _shown(token: Token) -> TokenView:
    return {
        "name": token.name,
        "session": token.session,
        "may": list(token.may),
        "under": token.under or None,
        "created_at": iso(token.created_ms),
        "expires_at": iso(token.expires_ms),
    }
