// Presents one WebSocket of a document's Durable Object as the `LogClient` that log-server.ts works
// with. On an edge with logins, the socket has a *lease*, which holds its user and their rights.

import type { Lease } from '../../protocol/core/access/lease.ts'
import type { DeclaredClaims } from '../../protocol/core/base/declarations.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { networkOfRoom } from '../../protocol/core/base/names.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import type { Budget } from '../../protocol/core/edge/budget/budget.ts'
import { ASSUMED_LIFETIME_DAYS } from '../../protocol/core/edge/budget/limits.ts'
import { fromStoredPayer, withReserve } from '../../protocol/core/edge/budget/payer.ts'
import type { ServiceEnv } from '../../protocol/core/edge/service-object.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { findOwner } from '../../protocol/users/shards.ts'
import type { LeasedSockets } from '../core/leased-sockets.ts'
import type { KeyStatus } from './log-caller.ts'
import type { LogClient, SocketRecord, StorageBudget } from './log-client.ts'

/** What a socket keeps while the object hibernates. */
export interface StoredSocketRecord extends SocketRecord {
  readonly connectionId: string
}

interface SocketHost {
  readonly ctx: DurableObjectState
  readonly env: ServiceEnv
  readonly sockets: LeasedSockets<LogClient>
  readonly budget: Budget
}

interface ShownUser {
  readonly userId?: string | undefined
  readonly claims?: DeclaredClaims | undefined
}

/** `deniedRights` is a bit mask. A socket without a lease is denied nothing. */
const NO_DENIED_RIGHTS = 0

export function createSocketClient(
  host: SocketHost,
  socket: WebSocket,
  record: StoredSocketRecord,
): LogClient {
  const { ctx, env, sockets } = host
  const getPeerId = () => fromBase64url(sockets.tagsOf(socket).peer ?? '') ?? NO_BYTES

  return {
    record,
    peerId: getPeerId,
    save: () => sockets.save(socket, record),
    send: (frame) => void sockets.send(socket, frame),
    close: (refusal) => sockets.close(socket, refusal),
    sender: () => ({
      id: peerIdText(getPeerId()),
      connectionId: record.connectionId,
      ...describeUser(sockets.leaseOf(socket)),
    }),
    deniedRights: () => sockets.leaseOf(socket)?.denied ?? NO_DENIED_RIGHTS,
    confirmAccess: () => sockets.confirmAccess(socket),
    lookUpKeyStatus: (keyId) => lookUpKeyStatus(ctx, env, keyId, sockets.leaseOf(socket)),
    budget: createStorageBudget(host, socket),
  }
}

/**
 * Charges the socket's writes to its *payer*, the storage account of its user or address. Documents
 * have no expiry date, so we charge for an assumed lifetime.
 */
function createStorageBudget(
  { ctx, sockets, budget }: SocketHost,
  socket: WebSocket,
): StorageBudget {
  const payer = () => fromStoredPayer(sockets.tagsOf(socket))

  return {
    payer,
    pay(amount, options) {
      const account = options?.mayUseReserve ? withReserve(payer()) : payer()
      return budget.pay(account, { ...amount, retentionDays: ASSUMED_LIFETIME_DAYS })
    },
    refund: (bytes) => ctx.waitUntil(budget.release(bytes)),
  }
}

/**
 * Returns what the other members see of the socket's user. In a room's document, that is the id and
 * the claims in `lease.user`. Elsewhere it is only the user id from the socket's token.
 */
function describeUser(lease: Lease | undefined): ShownUser {
  const shown: ShownUser = JSON.parse(lease?.user || '{}')
  return { userId: shown.userId ?? lease?.grant?.userId, claims: shown.claims }
}

/**
 * Checks in the user directory whether the lease's user may use this identity's key. Another user's
 * key is `foreign`, or `exposed` if it may have been stolen from them.
 */
export async function lookUpKeyStatus(
  ctx: DurableObjectState,
  env: ServiceEnv,
  peerId: Uint8Array,
  lease: Lease | undefined,
): Promise<KeyStatus> {
  // An edge without logins has no users that a key could belong to.
  if (lease === undefined) {
    return 'usable'
  }

  const id = peerIdText(peerId)
  const owner = await findOwner(env, networkOfRoom(ctx.id.name ?? ''), id)
  if (owner === undefined || owner.userId === lease.grant?.userId) {
    return 'usable'
  }

  // The directory also finds the owners of earlier keys. `owner.id` is that of the current one.
  const wasReplaced = owner.id !== id
  const mayBeStolen = owner.isKeyExposed || wasReplaced
  return mayBeStolen ? 'exposed' : 'foreign'
}
