// Finds the peer that a message to a user should go to. We ask the directory of users first, and
// fall back on the rooms that we share with the user. A *pin* is a user's remembered key.

import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { nowMs, within } from '../core/index.ts'
import type { TabContext } from './deliveries.ts'
import type { OutgoingMessage } from './tab-messages.ts'
import { isTemporary } from './user-lookups.ts'

/** After this time, a message is stored without its user's key. A pinned user is found sooner. */
const LOOKUP_WAIT_MS = 3_000

type Recipient = Pick<OutgoingMessage, 'to' | 'userId' | 'formerIds'>

/** Resolves to undefined if the leading tab has to look the user up later. */
export function findUser(
  context: TabContext,
  userId: string,
  signal: AbortSignal | undefined,
  deadlineMs: number,
): Promise<Recipient | undefined> {
  const waitMs = Math.min(LOOKUP_WAIT_MS, Math.max(1, Math.ceil(deadlineMs - nowMs())))

  return within(`looking up the user '${userId}'`, { signal, closed: context.host.signal }, () =>
    withDeadline(lookUp(context, userId), waitMs, () => undefined),
  )
}

async function lookUp(context: TabContext, userId: string): Promise<Recipient | undefined> {
  try {
    const user = await context.users.find(userId)
    return { to: user.id as PeerId, userId, formerIds: user.previousIds as PeerId[] }
  } catch (error) {
    const recipient = findInRooms(context, userId)
    if (isTemporary(error)) {
      // The user's own devices would never see what we sent to a tab without their identity.
      const isUsable = recipient !== undefined && (await hasDevice(context, recipient.to))
      return isUsable ? recipient : undefined
    }

    if (recipient === undefined) {
      throw error
    }

    return recipient
  }
}

/** If the directory fails, a room may still know the user, under the key that we remember. */
function findInRooms({ port, users }: TabContext, userId: string): Recipient | undefined {
  const endpoint = port.endpointOf({ userId })
  const pin = users.pins.table.get(userId)
  const isTrusted = pin === undefined || (pin.id === endpoint?.id && !pin.change)

  return endpoint && isTrusted ? { to: endpoint.id, userId, formerIds: [] } : undefined
}

/** A peer that does not answer in time may lack a persistent identity, so it does not count. */
async function hasDevice({ port, links }: TabContext, peer: PeerId): Promise<boolean> {
  await links.greet(peer)

  const endpoint = port.endpointOf(peer)
  return endpoint !== undefined && links.hasDevice(endpoint)
}
