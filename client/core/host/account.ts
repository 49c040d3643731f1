// Tells features who the client's user is. `getAccount` gives them the client's login.
// `getReplacement` deals with changes of the user's *identity*, the key pair by which peers know
// the client: `users` replaces a stolen identity, and `documents` reads what a former one owned.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { ClientEvents, ReadyWaypost } from '../api.ts'
import { getClient } from '../client.ts'
import type { ReplaceOption } from '../client-parts.ts'
import { redeemVoucher } from '../edge/voucher.ts'
import type { Identity } from '../identity/identity.ts'
import type { Login } from '../identity/login.ts'
import type { IdentityLifecycle, OpenIdentity } from '../identity/open-identity.ts'
import type { FeatureHost, FeatureIdentity } from './feature-host.ts'
import { getFeatureName } from './feature-registry.ts'
import { toFeatureIdentity } from './own-identity.ts'

export interface Account {
  /** True if the application has passed `token` or `auth` to `createClient()`. */
  readonly hasToken: boolean
  /** Set if the application has passed `auth` to `createClient()`. */
  readonly login: Login | undefined
  /** Set if the application has passed `replace` to `createClient()`. */
  readonly replaceOption: ReplaceOption | undefined
  /**
   * Gets a pass, the edge's credential for this client, without proof of work. The voucher comes
   * from `vouchFor()`. Rejects with `not-allowed` if the edge refuses it.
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

export interface IdentityReplacement {
  /** The identities that this client's identity has replaced on this device. */
  readonly former: readonly Identity[]
  /** Wraps a former or future identity in the same interface as `host.self`. */
  selfAs(identity: Identity): FeatureIdentity
  /** Stores a new identity in place of this one. Undefined unless the identity is persistent. */
  readonly replaceIdentity: IdentityLifecycle['replace'] | undefined
  /** Connects a second client as `next`, the new identity that `replaceIdentity` has derived. */
  connectAs(next: OpenIdentity, replace: ReplaceOption | undefined): Promise<ReadyWaypost>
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
