// Finds the peer that a message to a user should go to. We ask the directory of users first, and
// fall back on the rooms that we share with the user. A *pin* is a user's remembered key.
//
// If neither gives an answer in time, the message is stored under the user's id alone. The one tab
// of this device that sends stored mail then repeats the lookup.

import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { nowMs, within } from '../core/index.ts'
import type { TabContext } from './tab-context.ts'
import type { OutgoingMessage } from './tab-messages.ts'
import { isTemporary } from './user-lookups.ts'

/**
 * How long `send` waits for the lookup. If the user has a pin, a slow lookup falls back on that
 * before this time is up.
 */
const LOOKUP_WAIT_MS = 3_000

type Recipient = Pick<OutgoingMessage, 'to' | 'userId' | 'formerIds'>

/** Resolves to undefined if the lookup has to be repeated later. */
export function findUser(
  context: TabContext,
  userId: string,
  signal: AbortSignal | undefined,
  deadlineMs: number,
): Promise<Recipient | undefined> {
  const waitMs = Math.min(LOOKUP_WAIT_MS, Math.max(1, Math.ceil(deadlineMs - nowMs())))
  const lookUpOrPostpone = () => withDeadline(lookUp(context, userId), waitMs, () => undefined)

  // A slow lookup is not an error, but an aborted call or a closed client is.
  const signals = { signal, closed: context.host.signal }
  return within(`looking up the user '${userId}'`, signals, lookUpOrPostpone)
}

async function lookUp(context: TabContext, userId: string): Promise<Recipient | undefined> {
  try {
    const user = await context.userLookups.find(userId)
    return { to: user.id as PeerId, userId, formerIds: user.previousIds as PeerId[] }
  } catch (error) {
    const recipient = findInRooms(context, userId)
    if (isTemporary(error)) {
      // The peer in the room may be a tab with a temporary identity. Mail to it would never reach
      // the user's devices, so in that case we wait until the directory answers again.
      const isUsable = recipient !== undefined && (await hasDevice(context, recipient.to))
      return isUsable ? recipient : undefined
    }

    if (recipient === undefined) {
      throw error
    }

    return recipient
  }
}

/** Looks for the user among the members of our rooms. If the user has a pin, it must match. */
function findInRooms(context: TabContext, userId: string): Recipient | undefined {
  const endpoint = context.port.findEndpoint({ userId })

  const pin = context.userLookups.pins.table.get(userId)
  const newKeyAwaitsApproval = pin?.change !== undefined
  const isTrusted = pin === undefined || (pin.id === endpoint?.id && !newKeyAwaitsApproval)

  return endpoint && isTrusted ? { to: endpoint.id, userId, formerIds: [] } : undefined
}

/**
 * Asks a peer whether it is a device with a persistent identity. Resolves to false if it does not
 * answer in time.
 */
async function hasDevice({ port, links }: TabContext, peer: PeerId): Promise<boolean> {
  await links.greet(peer)

  const endpoint = port.findEndpoint(peer)
  return endpoint !== undefined && links.hasDevice(endpoint)
}
