"""Operations on HTTP tokens and web UI sign-in."""

from __future__ import annotations

import secrets
from typing import Final, NotRequired, TypedDict

from capability.bodies import CAVEAT_SESSION, SESSION
from capability.ids import WorknodeId, session_id
from capability.limits import CHAIN_DEPTH_MAX
from capability.permissions import ALL, DELEGATE, READ
from mesh.core.errors import Conflict, MeshError, Precondition, UsageError
from mesh.core.ui_url import UiUrl
from mesh.features.automation.expiry import clean_up
from mesh.node.node import Node
from mesh.operations.args import TokenCreateArgs, TokenListArgs, TokenRevokeArgs, UiArgs
from mesh.operations.context import Context
from mesh.operations.specs.access import MAY
from mesh.operations.token_scope import tokens_of
from mesh.operations.tokens import (
    CODE_PREFIX,
    PAGE_PREFIX,
    Token,
    Tokens,
    browser_name,
    is_browser_name,
    unknown,
)
from mesh.replica.write.grants import may_issue, scopes_under
from mesh.worknode.items.resolve import resolve
from mesh.worknode.syntax.text import id_text, iso, parse_duration

#: The permission and lifetime of a `mesh ui` sign-in code.
SIGN_IN_PERMISSION: Final = "enter"
CODE_MS: Final = 600_000
#: The default session and the lifetime of the token that a browser gets for the code.
BROWSER_SESSION: Final = "page"
BROWSER_TOKEN_MS: Final = 30 * 86_400_000
#: Maximum number of browser tokens; a new one replaces the oldest. An estimate.
BROWSER_TOKENS_MAX: Final = 16
#: The number of characters of a session name that fit in a label in any script.
_LABEL_CHARACTERS: Final = 16


class TokenView(TypedDict):
    """The description of an HTTP API token, without its secret."""

    name: str
    session: str
    may: list[str]
    under: str | None
    created_at: str
    expires_at: str


class NewToken(TokenView):
    """A newly created HTTP API token with its secret, which is shown only once."""

    token: str


class UiResult(TypedDict):
    """A single-use sign-in link for the web UI."""

    url: str
    expires_at: str
    #: Where the proxy must forward to, if `url` is that of the setting `ui_url`.
    local_url: NotRequired[str]


async def token_create(context: Context, args: TokenCreateArgs) -> NewToken:
    may = args["may"] or ("work",)
    if invalid := unknown(may, MAY):
        raise UsageError(
            f"cannot give the token the permission {invalid[0]!r:.60}: it is not an operation",
            hint=f"use {', '.join(MAY)}, or an operation's name such as `create` or `done`",
        )
    ttl_ms = 1_000 * parse_duration(args["ttl"])
    if ttl_ms == 0:
        raise UsageError(
            "ttl is 0, so the token would expire immediately",
            hint="pass a longer lifetime, such as --ttl 1h",
        )
    now_ms = context.node.now().wall_ms
    name = args["name"] or f"token-{secrets.token_hex(3)}"
    if is_browser_name(name):
        raise UsageError(f"a name such as {name!r} is for browsers", hint="choose another name")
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
    return {"token": secret, **_view(token)}


async def confine_session(
    node: Node, session: str, under: WorknodeId, perms: int, *, exp_ms: int
) -> None:
    """
    Issue a grant that restricts the agent *session* to *perms* in the subtree *under*.

    Raises:
        Conflict: The session already has permissions for the whole tree.
        Denied: This node may not delegate permissions in that subtree.
    """
    session_grants = node.replica.writer.session_grants
    session_key = session_id(session)
    if session_grants.has_full_scope(session_key):
        raise Conflict(
            f"the session {session!r:.80} already has mesh-wide permissions, so its token cannot "
            "be confined to a subtree",
            hint="choose another session name: --as SESSION",
        )
    delegable = (
        perms & grant.perms & ~DELEGATE
        for grant in session_grants.candidates(b"", node.now())
        if may_issue(grant, 0) and scopes_under(grant, (under,), node.replica.store) is not None
    )
    await node.issue_grant(
        node.node_key,
        akind=SESSION,
        scopes=(under,),
        perms=max(delegable, key=int.bit_count, default=0),
        max_depth=CHAIN_DEPTH_MAX,
        exp_ms=exp_ms,
        caveats=((CAVEAT_SESSION, session_key),),
        label=session[:_LABEL_CHARACTERS],
    )


async def token_list(context: Context, _: TokenListArgs) -> list[TokenView]:
    valid = Tokens.of(context.node.home.path).valid(context.node.now().wall_ms)
    return [_view(token) for token in valid]


async def token_revoke(context: Context, args: TokenRevokeArgs) -> TokenView:
    token = tokens_of(context.node).revoke(args["name"], context.node.now().wall_ms)
    try:
        await clean_up(context.node)
    except MeshError as error:
        context.warn(
            "the token is revoked, but its claims and triggers end when the node can write again: "
            f"{error.message}"
        )
    return _view(token)


async def ui(context: Context, _: UiArgs) -> UiResult:
    """
    Return the web UI's URL, with a sign-in code in the fragment, which is never sent to servers.

    The browser acts as the same user as the terminal. Other local users may see a browser's command
    line, so the code is single-use: the UI exchanges it for its own token.
    """
    if context.web is None:
        raise Precondition("the node is not running", hint="start it: mesh up")
    url = await context.web()
    now_ms = context.node.now().wall_ms
    code, token = Tokens.of(context.node.home.path).create(
        browser_name(CODE_PREFIX),
        session=context.session or BROWSER_SESSION,
        may=(SIGN_IN_PERMISSION,),
        now_ms=now_ms,
        expires_ms=now_ms + CODE_MS,
    )
    expires_at = iso(token.expires_ms)
    if ui_url := context.services.get(UiUrl).current():
        return {"url": f"{ui_url}/#{code}", "expires_at": expires_at, "local_url": url}
    return {"url": f"{url}/#{code}", "expires_at": expires_at}


def exchange_code(tokens: Tokens, code: Token, now_ms: int) -> str:
    """
    Exchange a single-use web UI sign-in *code* for a browser token, and return its secret.

    Raises NotFound if the code was already used, or BackPressure if there are too many tokens.
    """
    tokens.revoke(code.name, now_ms)
    browser_tokens = [it for it in tokens.valid(now_ms) if it.is_browser and not it.is_code]
    for token in browser_tokens[: 1 - BROWSER_TOKENS_MAX]:
        tokens.revoke(token.name, now_ms)
    secret, _ = tokens.create(
        browser_name(PAGE_PREFIX),
        session=code.session,
        may=("work",),
        now_ms=now_ms,
        expires_ms=now_ms + BROWSER_TOKEN_MS,
    )
    return secret


def _view(token: Token) -> TokenView:
    return {
        "name": token.name,
        "session": token.session,
        "may": list(token.may),
        "under": token.under or None,
        "created_at": iso(token.created_ms),
        "expires_at": iso(token.expires_ms),
    }
