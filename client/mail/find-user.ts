// Finds the peer that a message to a user should go to. We ask the directory of users. If that
// refuses, we look in the rooms that we share with the user.
//
// If the directory does not answer in time, the message is stored under the user's id alone. The
// one tab of this device that sends stored mail then repeats the lookup.

import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { hasPendingKey } from '../../protocol/users/pins.ts'
import { nowMs, within } from '../core/index.ts'
import type { TabContext } from './tab-context.ts'
import { isTemporaryLookupError } from './user-lookups.ts'

/**
 * How long `send` waits for the lookup. For a user with a pin, `userLookups.find` gives up on a
 * slow directory sooner than this, and answers from the pin.
 */
const LOOKUP_WAIT_MS = 3_000

interface Recipient {
  readonly to: PeerId
  readonly userId: string
  /** The user's earlier identities. Mail that is queued for them is redirected. */
  readonly formerIds: readonly PeerId[]
}

/** Resolves to undefined if the lookup has to be repeated later. */
export function findUser(
  context: TabContext,
  userId: string,
  signal: AbortSignal | undefined,
  deadlineMs: number,
): Promise<Recipient | undefined> {
  // Even a call whose time is up gets a moment, in which a cached answer can arrive.
  const remainingMs = Math.max(1, Math.ceil(deadlineMs - nowMs()))
  const waitMs = Math.min(LOOKUP_WAIT_MS, remainingMs)
  const lookUpOrPostpone = () => withDeadline(lookUp(context, userId), waitMs, () => undefined)

  // A slow lookup is no error, so we give `within` no timeout. It only rejects if the call is
  // aborted or the client closes.
  const signals = { signal, closed: context.host.signal }
  return within(`looking up the user '${userId}'`, signals, lookUpOrPostpone)
}

async function lookUp(context: TabContext, userId: string): Promise<Recipient | undefined> {
  try {
    const user = await context.userLookups.find(userId)
    return { to: user.id, userId, formerIds: user.previousIds }
  } catch (error) {
    return isTemporaryLookupError(error) ? undefined : findWithoutDirectory(context, userId, error)
  }
}

/**
 * The directory will not name this user's identity, for example because the user has only ever had
 * temporary ones. Waiting would not help, so any peer of that user in a room will do.
 */
function findWithoutDirectory(context: TabContext, userId: string, refusal: unknown): Recipient {
  const recipient = findInRooms(context, userId)
  if (recipient === undefined) {
    throw refusal
  }

  return recipient
}

/** Looks for the user among the members of our rooms. If the user has a pin, it must match. */
function findInRooms({ channels, userLookups }: TabContext, userId: string): Recipient | undefined {
  const member = channels.findEndpoint({ userId })
  if (member === undefined) {
    return undefined
  }

  // A pending key is a new one that the application has yet to approve.
  const pin = userLookups.pins.table.get(userId)
  const isTrusted = pin === undefined || (pin.id === member.id && !hasPendingKey(pin))

  return isTrusted ? { to: member.id, userId, formerIds: [] } : undefined
}
