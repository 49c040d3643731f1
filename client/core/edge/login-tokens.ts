// Supplies the tokens of a client that was connected with `auth`. They come from the application's
// login handler, in a *grant* that also lists the rooms and documents that the token covers.
//
// That one token covers everything that the user may do, so all sockets and requests share it. We
// ask the handler again when the edge has refused the token, or when a new socket needs a room that
// the grant does not list.

import { matches, parseDocumentScope } from '../../../protocol/core/access/access.ts'
import type { LoginGrant } from '../../../protocol/core/access/login.ts'
import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { isReservedName } from '../../../protocol/core/base/names.ts'
import { MINUTE_MS } from '../../../protocol/core/base/units.ts'
import type { LoginGrants } from './login-grants.ts'
import type { TokenProvider } from './token-provider.ts'
import { toPassSuffix } from './tokens.ts'

/**
 * For how long new sockets reuse a token. It is less than five minutes, because the edge refuses an
 * older token when it registers a device for a user.
 */
const TOKEN_REUSE_MS = 4 * MINUTE_MS

/** How many refused names we remember. Access to any further ones returns without an event. */
const REFUSED_NAMES_MAX = 1_000

export class LoginTokens implements TokenProvider {
  readonly #grants: LoginGrants
  /**
   * The sockets that have asked for a token before. One that asks again may have been refused with
   * the current token, so it gets a new one.
   */
  readonly #seenSockets = new WeakSet<object>()
  /** The rooms and documents that the client has needed, and that no grant has covered since. */
  readonly #refusedNames = new Set<string>()
  #onRefusal: (() => void) | undefined

  constructor(grants: LoginGrants) {
    this.#grants = grants
  }

  get isSigningOut(): boolean {
    return this.#grants.isSigningOut
  }

  get hasRefusals(): boolean {
    return this.#refusedNames.size > 0
  }

  /** The listener is called whenever even a new grant lacks a room or a document that we need. */
  setRefusalListener(listener: () => void): void {
    this.#onRefusal = listener
  }

  /** Returns true if the grant covers something that was refused before. */
  dropRefusalsCoveredBy(grant: LoginGrant): boolean {
    const coveredNames = [...this.#refusedNames].filter((name) => covers(grant, name))
    for (const name of coveredNames) {
      this.#refusedNames.delete(name)
    }

    return coveredNames.length > 0
  }

  /** Resolves to the latest token, in the form in which it is sent to the edge. */
  async latest(): Promise<string> {
    const { token } = this.#grants.latest ?? (await this.#grants.renew())
    return toPassSuffix(token)
  }

  /**
   * Resolves to a new token, unless this is a socket's first attempt and the latest one will do.
   */
  async refresh(roomOrDocument?: string, socketKey?: object): Promise<string> {
    const isFirstAttempt = socketKey !== undefined && !this.#seenSockets.has(socketKey)
    if (socketKey !== undefined) {
      this.#seenSockets.add(socketKey)
    }

    const mayReuseToken = isFirstAttempt && this.#isRecentAndCovers(roomOrDocument)
    if (!mayReuseToken) {
      const grant = await this.#grants.renew()
      if (roomOrDocument !== undefined && !covers(grant, roomOrDocument)) {
        this.#recordRefusal(roomOrDocument)
      }
    }

    return this.latest()
  }

  /** Returns the reason why no token can be obtained at the moment, if there is one. */
  problem(): WaypostError | undefined {
    return this.#grants.renewalProblem
  }

  /** There is nothing to forget: once the handler has denied us a token, the client closes. */
  forgetDenials(): void {}

  close(): void {
    this.#grants.close()
  }

  #recordRefusal(name: string): void {
    if (this.#refusedNames.size < REFUSED_NAMES_MAX) {
      this.#refusedNames.add(name)
    }

    this.#onRefusal?.()
  }

  #isRecentAndCovers(name: string | undefined): boolean {
    const grant = this.#grants.latest
    return grant !== undefined && this.#grants.ageMs <= TOKEN_REUSE_MS && covers(grant, name)
  }
}

function covers(grant: LoginGrant, name: string | undefined): boolean {
  const document = parseDocumentScope(name)
  if (document !== undefined) {
    return matches(grant.documents, document)
  }

  // Rooms with reserved names belong to features, and need not be listed in the grant.
  return name === undefined || isReservedName(name) || matches(grant.rooms, name)
}
