// Builds the frames that a member's new socket receives first: the *welcome* with the room's
// limits, a *replay* of the log entries that the member has missed, the rights of the members that
// are reconnecting, and the *roster* of members.
//
// The rights of the connected members are kept with their sockets, so the Durable Object sends
// those itself. Each restart of the room begins a new log with a higher id.

import { FRAME, WIRE_VERSION } from '../../wire/frame-registry.ts'
import { encode, type JoinFrame, type RosterMember } from '../../wire/frames.ts'
import type { RoomConfig } from './config.ts'
import { KEEP_ALIVE_MS } from './limits.ts'
import { isAppend, type RoomLogEntry } from './log-entry.ts'
import type { ConnectedMember } from './member.ts'
import type { PeerBuckets } from './peer-buckets.ts'
import type { RoomState } from './room-state.ts'

/**
 * Maximum size of a roster frame. It is half the maximum message size, so that two frames fit into
 * one batch. The last frame is marked, even if it is empty.
 */
const ROSTER_FRAME_BYTES = 32_000
/** The size of a roster entry without its credentials and metadata. */
const MEMBER_FIXED_BYTES = 65

/** A join with this log id asks for no replay. */
const NO_LOG = 0

export interface WelcomeContext {
  readonly config: RoomConfig
  readonly state: RoomState
  /** The members to list. */
  readonly roster: readonly RosterMember[]
  /** Limits how many bytes are replayed to each peer. */
  readonly replayBudget: PeerBuckets
  readonly nowMs: number
}

export interface WelcomeFlags {
  /** True if the socket continues an existing membership. */
  readonly resumed: boolean
  /** True if the others were sent the member's `hello`, which begins its handshakes with them. */
  readonly greeted: boolean
}

export function welcomeFrames(
  context: WelcomeContext,
  member: ConnectedMember,
  join: JoinFrame,
  flags: WelcomeFlags,
): Uint8Array[] {
  const { config, state, nowMs } = context
  const { peersMax, presenceTimeoutMs, tokens, bytes } = config
  const welcome = encode({
    kind: 'welcome',
    version: WIRE_VERSION,
    ...flags,
    address: member.address,
    keepAliveMs: keepAliveIntervalMs(config),
    presenceTimeoutMs,
    peersMax,
    tokensPerSecond: tokens.perSecond,
    tokensBurst: tokens.burst,
    bytesPerSecond: bytes.perSecond,
    bytesBurst: bytes.burst,
    logId: state.logId,
    position: state.position,
    joinPosition: member.joinPosition,
    connectedAtMs: member.connectedAtMs,
    nowMs: Math.floor(nowMs),
  })

  const replay = missedFrames(context, member, join)
  const rights = [...state.reconnecting()].flatMap(accessFrames)
  return [welcome, ...replay, ...rights, ...rosterFrames(context.roster)]
}

/** Returns the frame with a member's rights. An edge that admits everybody has none. */
function accessFrames({ accessFrame }: { readonly accessFrame: Uint8Array }): Uint8Array[] {
  return accessFrame.length > 0 ? [accessFrame] : []
}

/**
 * Returns the frames that the member has missed. If the member has read a newer log than ours, it
 * has moved to another edge and is now returning. It then gets no replay: our log shows the members
 * that made the same move as having left, and it would mistake those leaves for real ones.
 */
function missedFrames(
  context: WelcomeContext,
  member: ConnectedMember,
  { membership: lastRead }: JoinFrame,
): Uint8Array[] {
  const { state, replayBudget, nowMs } = context
  const wantsReplay = lastRead !== undefined && lastRead.logId !== NO_LOG
  if (!wantsReplay || lastRead.logId > state.logId) {
    return []
  }

  // Nobody may read entries from before its own join, whichever position it claims.
  const isSameLog = lastRead.logId === state.logId
  const entries = isSameLog
    ? state.entriesAfter(Math.max(lastRead.position, member.joinPosition - 1))
    : entriesSinceRestart(context, member)
  const frames = entries.flatMap((entry) => replayFrames(entry, member))

  // A peer that is over its limit gets no replay at all, and sees a gap.
  const bytes = frames.reduce((sum, frame) => sum + frame.length, 0)
  return replayBudget.take(member.peer, bytes, nowMs).ok ? frames : []
}

/**
 * Returns the entries that a member may see if it last read the log before the room restarted.
 *
 * Anyone can claim to have been here before, so the replay normally begins at the member's own
 * join. But members that return send an `awaiting` frame that lists the others they knew. If such a
 * *witness* has listed this member, the replay begins at the witness's join. The joins of the
 * current members are always included, because the roster lists them anyway.
 */
function entriesSinceRestart(
  { state, roster }: WelcomeContext,
  member: ConnectedMember,
): RoomLogEntry[] {
  const witnessJoinPosition = state.absentees.witnessJoinPosition(member)
  const first = Math.min(member.joinPosition, witnessJoinPosition ?? member.joinPosition)
  const joinPositions = new Set(roster.map(({ joinPosition }) => joinPosition))

  return state
    .entriesAfter(0)
    .filter(({ position }) => position >= first || joinPositions.has(position))
}

/** Returns the frames with which an entry is replayed to a member. */
function replayFrames(entry: RoomLogEntry, member: ConnectedMember): Uint8Array[] {
  const { sender, position, appendId, frame } = entry
  if (!isAppend(entry)) {
    // The announcement of a join is preceded by the frame with that member's rights.
    return frame[0] === FRAME.joined ? [...accessFrames(entry), frame] : [frame]
  }

  // The member needs only a confirmation of its own frames. Addresses are reused, so an entry from
  // before its join is somebody else's.
  const isOwnFrame = sender === member.address && position > member.joinPosition
  if (isOwnFrame) {
    return [encode({ kind: 'appended', position, token: appendId })]
  }

  return [frame]
}

/**
 * Returns how often clients should ping. The interval is at most a third of the presence timeout,
 * so that a member can lose two pings without being removed.
 */
export function keepAliveIntervalMs({ presenceTimeoutMs }: RoomConfig): number {
  return Math.min(KEEP_ALIVE_MS, Math.floor(presenceTimeoutMs / 3))
}

/** Splits the roster into frames of at most `ROSTER_FRAME_BYTES`. */
function rosterFrames(members: Iterable<RosterMember>): Uint8Array[] {
  const frames: Uint8Array[] = []
  let part: RosterMember[] = []
  let bytes = 0

  for (const member of members) {
    const memberBytes = MEMBER_FIXED_BYTES + member.credentials.length + member.metadata.length
    if (bytes + memberBytes > ROSTER_FRAME_BYTES) {
      frames.push(encode({ kind: 'roster', last: false, members: part }))
      part = []
      bytes = 0
    }

    part.push(member)
    bytes += memberBytes
  }

  frames.push(encode({ kind: 'roster', last: true, members: part }))
  return frames
}
