// Supplies the tokens of a client that was created with `auth`, from the login handler's grants.
// protocol/core/access/login.ts defines *scope*, and the shared and the scoped tokens.
//
// We ask the handler again when the edge has refused a token, or when a socket needs a scope for
// which we have no recent one. Requests go out one at a time, and each names the scopes that have
// gathered meanwhile, so a hundred rooms that open at once take a few requests.
//
// We never present the shared token for a scope that it leaves out, unless the handler has refused
// that scope. The edge takes such a token as proof that the user has lost the room.

import { DOCUMENT_SCOPE, parseDocumentScope } from '../../../protocol/core/access/access.ts'
import {
  covers,
  type LoginGrant,
  SCOPES_PER_REQUEST_MAX,
} from '../../../protocol/core/access/login.ts'
import { BoundedMap } from '../../../protocol/core/base/containers/bounded-map.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import { MINUTE_MS } from '../../../protocol/core/base/units.ts'
import { leaseClockMs } from '../base/clock.ts'
import type { TokenProvider } from '../edge/edge-client.ts'
import { toPassSuffix } from '../edge/tokens.ts'

/**
 * For how long new sockets reuse a token. It is less than five minutes, because the edge refuses an
 * older token when it registers a device for a user.
 */
const TOKEN_REUSE_MS = 4 * MINUTE_MS

/** How many scoped tokens we keep. That is more than a user can have rooms open. */
const SCOPED_TOKENS_MAX = 1_000

/** How many refused scopes we remember. Access to any further ones returns without an event. */
const REFUSED_SCOPES_MAX = 1_000

/** If the handler decides scope by scope, we ask it again about this many of the latest refusals. */
const RECHECKED_SCOPES_MAX = 2 * SCOPES_PER_REQUEST_MAX

/** What the tokens need of the login. */
interface Session {
  readonly isSigningOut: boolean
  /** Resolves to a new grant, after passing it to `store`. */
  renew(scopes: readonly string[]): Promise<LoginGrant>
  close(): void
}

interface HeldToken {
  readonly token: string
  readonly grantedAtMs: number
  /** True if this is only a shared token, because the handler has refused the scope. */
  readonly isRefused: boolean
}

/** One request to the handler, which all callers that it satisfies share. */
interface Renewal {
  readonly scopes: string[]
  readonly grant: Promise<LoginGrant>
  isSent: boolean
}

export class LoginTokens implements TokenProvider {
  /** Called whenever even a new grant lacks a scope that we need. */
  onRefusal = (): void => {}

  readonly #session: Session
  #shared: { readonly grant: LoginGrant; readonly grantedAtMs: number } | undefined
  readonly #scoped = new BoundedMap<string, HeldToken>(SCOPED_TOKENS_MAX)

  /** The requests that have no answer yet, oldest first. */
  readonly #renewals: Renewal[] = []
  readonly #turns = new SerialQueue()
  /** Why the last renewal failed. Cleared by the next grant. */
  #renewalError: WaypostError | undefined

  /**
   * The sockets that have asked for a token before. One that asks again may have been refused with
   * the current token, so it gets a new one.
   */
  readonly #seenSockets = new WeakSet<object>()
  /** The scopes that the client has needed, and that no grant has allowed since. */
  readonly #refusedScopes = new Set<string>()

  constructor(session: Session) {
    this.#session = session
  }

  get isSigningOut(): boolean {
    return this.#session.isSigningOut
  }

  /** Call this with every grant, whatever its request was for. */
  store(grant: LoginGrant): void {
    const grantedAtMs = leaseClockMs()
    this.#shared = { grant, grantedAtMs }
    this.#renewalError = undefined

    for (const [scope, token] of grant.scopedTokens ?? []) {
      this.#scoped.set(scope, { token, grantedAtMs, isRefused: false })
    }
  }

  async latest(name?: string): Promise<string> {
    const scope = toScope(name)
    return toPassSuffix(this.#find(scope)?.token ?? (await this.#fetchToken(scope)))
  }

  /**
   * Resolves to a new token, unless this is a socket's first attempt and the latest one will do.
   */
  async refresh(name?: string, socketKey?: object): Promise<string> {
    const isFirstAttempt = socketKey !== undefined && !this.#seenSockets.has(socketKey)
    if (socketKey !== undefined) {
      this.#seenSockets.add(socketKey)
    }

    const scope = toScope(name)
    const held = this.#find(scope)
    const isGood = held?.isRefused === false && leaseClockMs() - held.grantedAtMs <= TOKEN_REUSE_MS

    return toPassSuffix(isFirstAttempt && isGood ? held.token : await this.#fetchToken(scope))
  }

  problem(): WaypostError | undefined {
    const isWaiting = this.#renewals.length > 0 && this.#renewalError === undefined
    return isWaiting
      ? new WaypostError('edge-unreachable', 'the login handler has not answered', {
          hint: 'Check the route that `auth` names.',
        })
      : this.#renewalError
  }

  /** There is nothing to forget: once the handler has denied us a token, the client closes. */
  forgetDenials(): void {}

  close(): void {
    this.#session.close()
  }

  /** Returns undefined if we have yet to ask the handler about this scope. */
  #find(scope: string | undefined): HeldToken | undefined {
    if (this.#shared === undefined) {
      return undefined
    }

    const { grant, grantedAtMs } = this.#shared
    return isDecided(grant, scope)
      ? { token: grant.token, grantedAtMs, isRefused: !covers(grant, scope) }
      : this.#scoped.get(scope as string)
  }

  // ---- asking the handler -----------------------------------------------------------------------

  async #fetchToken(scope: string | undefined): Promise<string> {
    // While the shared token is all that we need, any request will do. Its answer may show that the
    // application's lists have outgrown that token, however.
    const needsNoName = this.#shared === undefined ? !scope : isDecided(this.#shared.grant, scope)
    let grant = needsNoName ? await this.#renew() : undefined
    if (grant === undefined || !isDecided(grant, scope)) {
      grant = await this.#renew(scope)
    }

    const token = findToken(grant, scope)
    if (token === undefined) {
      this.#recordRefusal(scope as string, grant)
    }

    return token ?? grant.token
  }

  /** Joins a request that names the scope or still can, or else queues a new one. */
  #renew(scope?: string): Promise<LoginGrant> {
    const hasRoom = ({ isSent, scopes }: Renewal) =>
      !isSent && scopes.length < SCOPES_PER_REQUEST_MAX
    const isEnough = ({ scopes }: Renewal) => scope === undefined || scopes.includes(scope)

    const renewal =
      this.#renewals.find(isEnough) ?? this.#renewals.find(hasRoom) ?? this.#queueRenewal()
    if (!isEnough(renewal)) {
      renewal.scopes.push(scope as string)
    }

    return renewal.grant
  }

  #queueRenewal(): Renewal {
    const send = async () => {
      renewal.isSent = true

      try {
        return await this.#session.renew(renewal.scopes)
      } catch (error) {
        this.#renewalError = error as WaypostError
        throw error
      } finally {
        this.#renewals.shift()
      }
    }

    const renewal: Renewal = { scopes: [], isSent: false, grant: this.#turns.run(send) }
    this.#renewals.push(renewal)
    return renewal
  }

  // ---- refusals ---------------------------------------------------------------------------------

  get hasRefusals(): boolean {
    return this.#refusedScopes.size > 0
  }

  /** Returns true if the grant allows something that was refused before. */
  dropRefusalsAllowedBy(grant: LoginGrant): boolean {
    const allowed = [...this.#refusedScopes].filter((scope) => findToken(grant, scope))
    for (const scope of allowed) {
      this.#refusedScopes.delete(scope)
    }

    return allowed.length > 0
  }

  #recordRefusal(scope: string, { token }: LoginGrant): void {
    this.#scoped.set(scope, { token, grantedAtMs: leaseClockMs(), isRefused: true })
    if (this.#refusedScopes.size < REFUSED_SCOPES_MAX) {
      this.#refusedScopes.add(scope)
    }

    this.onRefusal()
  }

  /** Call this after a revocation. Only a grant that decides scope by scope needs to be asked. */
  recheckRefusals(): void {
    if (this.#shared?.grant.scopedTokens === undefined) {
      return
    }

    // Nobody waits for these answers. A failure shows in `problem()`.
    const scopes = [...this.#refusedScopes].slice(-RECHECKED_SCOPES_MAX)
    void Promise.allSettled(scopes.map((scope) => this.#renew(scope)))
  }
}

/** Returns the grant's token for the scope, or undefined if it has none. */
export function findToken(grant: LoginGrant, scope: string | undefined): string | undefined {
  return covers(grant, scope)
    ? grant.token
    : grant.scopedTokens?.find(([each]) => each === scope)?.[1]
}

/** True if the shared token says all that there is to say about the scope. */
function isDecided(grant: LoginGrant, scope: string | undefined): boolean {
  return grant.scopedTokens === undefined || covers(grant, scope)
}

/** A private document's hidden room has the document's scope. */
function toScope(name: string | undefined): string | undefined {
  const document = parseDocumentScope(name)
  return document === undefined ? name : DOCUMENT_SCOPE + document
}
