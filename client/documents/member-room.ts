// A hidden room in which members that edit together meet. So they have direct links when the edge goes away.

import { parsePeerId } from '../../protocol/core/peer-id-parser.ts'
import { NO_BYTES } from '../../protocol/documents/entry.ts'
import { openHolder } from '../connections/index.ts'
import type { Waypost } from '../core/api/types.ts'
import { hostOf } from '../core/features/feature-registry.ts'
import { nowMs, setAlarm } from '../core/machine-runner.ts'
import type { Tab } from '../core/types.ts'
import type { Replica } from './replica.ts'

/** A newcomer connects to this many members. Updates travel on from there. */
const LINKS_MAX = 3

/** Resolves to a function that leaves the room. */
export async function joinMemberRoom(
  waypost: Waypost,
  { membership, log }: Replica,
  name: string,
): Promise<() => void> {
  const members = new Map<string, Tab>()
  const hold = (tab: Tab): unknown => holder.hold(tab, () => room.connect(tab))
  const holder = await openHolder(waypost, {
    changed: (tab, state) => {
      // A timer, unlike a microtask, lets the frames arrive that would end the link's silence.
      if (state === 'failed') setAlarm(nowMs(), () => members.has(tab.connectionId) && hold(tab))
    },
    leastUseful: ([oldest]) => oldest,
  })
  const room = hostOf(waypost, 'documents').links.joinRoom({
    name: `waypost/documents/${name}`,
    metadata: NO_BYTES,
    joinTimeoutMs: Number.POSITIVE_INFINITY,
    accept: async ({ id, connectionId }) => {
      await log.idle
      const isMember = membership.hasPassword || membership.roster.find(parsePeerId(id)) !== undefined
      if (isMember) members.set(connectionId, { id, connectionId })
      return isMember
    },
    joined: () => {
      for (const tab of [...members.values()].slice(-LINKS_MAX)) hold(tab)
    },
    memberLeft: ({ connectionId }) => void members.delete(connectionId),
    closed: () => {}, // The edge refused the room for good. Updates still go through the log.
  })
  return () => {
    room.leave()
    holder.close()
  }
}
