// Tells features who the client's user is. `getAccount` gives them the client's login.
// `getReplacement` deals with changes of the user's identity: `users` replaces a stolen one, and
// `documents` reads what a former one owned.

import { challengeFromText } from '../../protocol/core/admission/challenge.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { ClientEvents, ReadyBaseWaypost } from '../core/api.ts'
import { loadCode } from '../core/base/lazy-code.ts'
import type { ReplaceOption } from '../core/client-parts.ts'
import { type PassIssuer, postPassRequest } from '../core/edge/pass-request.ts'
import type { Identity } from '../core/identity/identity.ts'
import type { IdentityLifecycle, Login, OpenIdentity } from '../core/identity/open-identity.ts'
import type { Auth } from '../core/login/login-request.ts'
import { getClient } from '../runtime/client.ts'
import type { FeatureHost, FeatureIdentity } from './feature-host.ts'
import { getFeatureName, toFeatureIdentity } from './feature-registry.ts'

interface Account {
  /** True if the application has passed `token` or `auth` to `createClient()`. */
  readonly hasToken: boolean
  /** Set if the application has passed `auth` to `createClient()`. */
  readonly login: Login | undefined
  /** Set if the application has passed `replace` to `createClient()`. */
  readonly replaceOption: ReplaceOption | undefined
  /**
   * Gets a pass without proof of work. The voucher comes from `vouchFor()`. Rejects with
   * `not-allowed` if the edge refuses it.
   */
  redeemVoucher(voucher: string): Promise<void>
  /** Sets `waypost.userId`. */
  setUserId(userId: string | undefined): void
  /** Checks again whether the members of all rooms are the users that they claim to be. */
  verifyAllMembers(): void
  /** Emits the client's `keychange` event, which says that a user has a new key. */
  emitKeyChange(change: Parameters<ClientEvents['keychange']>[0]): void
  /** Closes the client, and passes the error to the application's `close` listeners. */
  close(error?: WaypostError): Promise<void>
}

interface IdentityReplacement {
  /** The identities that this client's identity has replaced on this device. */
  readonly former: readonly Identity[]
  /** Wraps a former or future identity in the same interface as `host.self`. */
  selfAs(identity: Identity): FeatureIdentity
  /** Stores a new identity in place of this one. Undefined unless the identity is persistent. */
  readonly replaceIdentity: IdentityLifecycle['replace'] | undefined
  /** Connects a second client as `next`, the new identity that `replaceIdentity` has derived. */
  connectAs(next: OpenIdentity, replace: ReplaceOption | undefined): Promise<ReadyBaseWaypost>
}

export function getAccount(host: FeatureHost): Account {
  const client = getClient(host.waypost)
  const { parts } = client

  return {
    hasToken: parts.tokens !== undefined,
    login: parts.login,
    replaceOption: parts.replace,
    redeemVoucher: async (voucher) => redeemVoucher(parts.edges.current, voucher),
    setUserId: (userId) => {
      Object.assign(client.api, { userId })
    },
    verifyAllMembers: () => client.features?.verifyAllMembers(),
    emitKeyChange: (change) => {
      client.listeners.emit('keychange', change)
    },
    close: (error) => client.close(error),
  }
}

export function getReplacement(host: FeatureHost): IdentityReplacement {
  const { parts } = getClient(host.waypost)

  return {
    former: parts.former ?? [],
    selfAs: (identity) => toFeatureIdentity(parts, identity, getFeatureName(host)),
    replaceIdentity: parts.lifecycle?.replace,
    connectAs: async (identity, replace) => {
      // The backend's client is the only one that does not come from `createClient()`.
      if (parts.connectAgain === undefined) {
        throw new WaypostError('unsupported', 'the backend cannot replace its identity')
      }

      return parts.connectAgain({ identity, replace })
    },
  }
}

/**
 * Requests a pass with a voucher, which is a challenge that demands no proof of work. If the edge
 * refuses the voucher, this rejects instead of doing that work.
 */
export async function redeemVoucher(edge: PassIssuer, voucher: string): Promise<void> {
  const isVoucher = challengeFromText(voucher)?.bits === 0
  if (!isVoucher) {
    throw new TypeError('redeemVoucher: the second argument must be a voucher from vouchFor()')
  }

  edge.setChallenge(voucher)

  const body = await edge.signRequest({})
  const { pass, code } = await postPassRequest(edge, body)
  if (pass !== undefined) {
    return
  }

  const hint =
    'A voucher is valid for ten minutes, for one peer id, and at the edge and network that issued it.'
  throw new WaypostError('not-allowed', `${edge.url.origin} refused the voucher (${code})`, {
    cause: code,
    hint,
  })
}

/**
 * Ends all of a user's logins through the login handler alone. It needs no device, token or
 * allowance, so a thief has nothing with which to prevent it.
 */
export async function signOutWithoutClient(auth: Auth): Promise<void> {
  const { endAllLogins } = await loadCode(() => import('../core/login/login-session.ts'))
  await endAllLogins(auth)
}
