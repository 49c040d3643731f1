// Finds out within seconds whether a member is still there, for those who are waiting for it.
//
// A member with the right to send can have another one *probed*. The room then asks that member to
// ping, and a sweep (leaves.ts) disconnects it if it stays silent. Only the room's own observation
// counts, so nobody can have a responsive member disconnected. Clients probe only their host, but
// the room cannot enforce that, because they elect the host themselves (../host-election.ts).
//
// The room has no timers, so it also asks the waiting member to ping when the probe ends. In a
// small room, that ping is a sweep. A large one gets frequent sweeps anyway.

import { encode } from '../../wire/frames.ts'
import type { MemberDirectory, RoomEffect } from './host-interface.ts'
import { PROBE_INTERVAL_MS, PROBE_READ_BYTES_PER_SECOND, PROBE_TIMEOUT_MS } from './limits.ts'
import type { ConnectedMember } from './member.ts'
import type { PeerBuckets } from './peer-buckets.ts'

/** A probe needs none of the room's state, so it loads only two members after hibernation. */
interface ProbeContext {
  readonly directory: MemberDirectory
  readonly nowMs: number
  emit(effect: RoomEffect): void
}

/** Does nothing if the requester may not send. */
export function probe(
  context: ProbeContext,
  member: ConnectedMember,
  requester: ConnectedMember,
  probesByPeer: PeerBuckets,
): void {
  const { directory, nowMs, emit } = context
  if (!directory.maySend(requester)) {
    return
  }

  const wasJustProbed = nowMs - member.probedAtMs < PROBE_INTERVAL_MS
  const needsProbe = !wasJustProbed && !hasOpenProbe(directory, member)
  if (needsProbe && probesByPeer.take(requester.peer, 1, nowMs).ok) {
    const readingMs = (1_000 * directory.unreadBytes(member)) / PROBE_READ_BYTES_PER_SECOND
    member.probedAtMs = nowMs
    member.probeEndsAtMs = nowMs + PROBE_TIMEOUT_MS + readingMs

    emit({ kind: 'save', member })
    requestPing(context, member, nowMs)
  }

  if (hasOpenProbe(directory, member)) {
    requestPing(context, requester, member.probeEndsAtMs)
  }
}

export function hasFailedProbe(
  { directory, nowMs }: ProbeContext,
  member: ConnectedMember,
): boolean {
  return nowMs >= member.probeEndsAtMs && hasOpenProbe(directory, member)
}

/** True if the member has sent neither a message nor a ping since it was probed. */
export function hasOpenProbe(directory: MemberDirectory, member: ConnectedMember): boolean {
  const { activeAtMs, probedAtMs } = member
  return activeAtMs < probedAtMs && directory.lastPingMs(member) < probedAtMs
}

/** Asks the member to send its next ping or sweep no later than `byMs`. */
export function requestPing(
  { nowMs, emit }: ProbeContext,
  to: ConnectedMember,
  byMs: number,
): void {
  const withinMs = Math.max(0, Math.ceil(byMs - nowMs))
  emit({ kind: 'send', to, frame: encode({ kind: 'pingWanted', withinMs }) })
}
