// Reads the room's log for the client's machine (machine.ts), and keeps the roster in step with it.
// The *log* is the room's numbered sequence of *entries*: joins, leaves and reliable frames. A
// restart of the room begins a new one. The *roster* has a listing for each current member.
//
// A new socket receives, in this order: the members' current rights, a `welcome` frame, a replay of
// the entries that we have missed, and the roster. `enter` applies all of them at once. Afterwards,
// `read` applies each frame as it arrives.
//
// Frames refer to a member by its `address`, which is reused after it leaves. Its `session`
// identifies one running client.

import { equalBytes } from '../../base/bytes.ts'
import type { DropReason } from '../../base/drops.ts'
import { toBase64url } from '../../base/encoding.ts'
import type { LeftReason } from '../../wire/frame-registry.ts'
import type { Frame, FrameOf, RosterMember, WelcomeFrame } from '../../wire/frames.ts'
import {
  type Departure,
  type KnownMember,
  NOT_CONNECTED,
  Roster,
  type RosterChange,
} from './roster.ts'

export type LogEntry = { readonly position: number } & (
  | { readonly kind: 'join'; readonly member: KnownMember }
  | { readonly kind: 'leave'; readonly member: KnownMember; readonly departure: Departure }
  /** A frame that another member has appended. */
  | { readonly kind: 'frame'; readonly member: KnownMember; readonly payload: Uint8Array }
  /** One of our own frames, identified by the token with which we appended it. */
  | { readonly kind: 'appended'; readonly token: number }
  /**
   * Our own join, which we see only in a replay. The room has admitted us as a new member, because
   * it had given up waiting for us or has restarted.
   */
  | { readonly kind: 'ownJoin' }
  /** Someone who is not in the room, but may hold its key, has lost access. */
  | { readonly kind: 'revocation'; readonly connectionId: string }
)

/** How the log on a new socket relates to what we have read before. */
export interface Resumption {
  /** `new` follows a restart of the room, or a move to another edge. */
  readonly log: 'first' | 'same' | 'new'
  /** True if the current log has lost entries that we should have read. */
  readonly hasGap: boolean
}

export type LogEvent =
  | RosterChange
  /** We have a new socket, or have noticed a gap. The entries that we have missed follow. */
  | { readonly kind: 'logResumed'; readonly resumption: Resumption }
  | { readonly kind: 'logEntry'; readonly entry: LogEntry }
  | { readonly kind: 'drop'; readonly reason: DropReason }

export interface OwnListing {
  readonly address: number
  readonly joinPosition: number
  readonly connectedAtMs: number
}

/** The frames that update the log or the roster while we are in the room. */
export type LiveFrame = EntryFrame | FrameOf<'reconnecting' | 'returned' | 'metadata' | 'access'>

const DEPARTURES: Readonly<Record<LeftReason, Departure>> = {
  closed: 'left',
  timeout: 'timeout',
  revoked: 'revoked',
}

/** The frames that have a position in the log. */
const ENTRY_KINDS = ['joined', 'left', 'logged', 'appended', 'revoked'] as const
type EntryFrame = FrameOf<(typeof ENTRY_KINDS)[number]>

export class LogReader {
  readonly roster = new Roster()
  /** Which log we are reading, and how far we have got. The id is 0 until we first enter. */
  readonly log = { id: 0, position: 0 }
  /** Our own listing. Each welcome sets it, as does our own join when we read that in the log. */
  self: OwnListing | undefined
  readonly #session: Uint8Array
  /** True if a member that loses its socket departs at once, without a grace period. */
  readonly #dropsLostMembers: boolean

  constructor(session: Uint8Array, dropsLostMembers: boolean) {
    this.#session = session
    this.#dropsLostMembers = dropsLostMembers
  }

  /** `frames` is everything that a new socket has received, including the `welcome` itself. */
  enter(welcome: WelcomeFrame, frames: readonly Frame[], nowMs: number): LogEvent[] {
    const listings = frames.flatMap((frame) => (frame.kind === 'roster' ? frame.members : []))
    const resumption = this.#compareLogs(welcome, frames.filter(isEntry).length)
    if (resumption.log === 'new') {
      // A restart has closed every socket. We keep the members for a while, in case they return.
      this.roster.onRestart(nowMs)
    }

    const replayed = this.#replay(frames, listings)

    const { logId, position, address, joinPosition, connectedAtMs } = welcome
    this.log.id = logId
    this.log.position = position
    this.self = { address, joinPosition, connectedAtMs }

    // The members' current rights came before the welcome. The replay may have overwritten them
    // with older ones, so we apply them again.
    const beforeWelcome = frames.slice(0, frames.indexOf(welcome))
    const accessChanges = beforeWelcome
      .filter(isAccess)
      .flatMap((frame) => this.roster.setAccess(frame))

    const others = listings.filter(
      (listing) => !this.#isOurSession(listing) && !this.#countsAsDeparted(listing),
    )

    // The log does not record everything, such as who is reconnecting, and it may have a gap. So we
    // finish by making our roster match the one that the room has sent.
    const reconciled = this.roster.reconcile(others)

    // The members that have not returned since a restart are *missing*, and cannot be reached.
    const missing = this.roster.missing()
    const unreachable = missing.map((member): RosterChange => ({ kind: 'reachChanged', member }))

    return [
      { kind: 'logResumed', resumption },
      ...replayed,
      ...accessChanges,
      ...reconciled,
      ...unreachable,
    ]
  }

  /** Applies a frame that arrives after we have entered the room. */
  read(frame: LiveFrame): LogEvent[] {
    if (!isEntry(frame)) {
      return this.#applyStateChange(frame)
    }

    // The room skips no entry on an open socket, but we do not rely on that.
    const position = logPosition(frame)
    const hasGap = position > this.log.position + 1
    this.log.position = position

    const events = this.#applyEntry(frame)
    return hasGap
      ? [{ kind: 'logResumed', resumption: { log: 'same', hasGap } }, ...events]
      : events
  }

  /** The log has a gap if fewer entries were replayed than its positions have advanced. */
  #compareLogs(welcome: WelcomeFrame, replayedCount: number): Resumption {
    const isFirstJoin = this.log.id === 0
    if (isFirstJoin) {
      // On a first join, our own join is normally the newest entry. If it is not, the room admitted
      // us on an earlier socket whose welcome never arrived, and we have missed the entries since.
      return { log: 'first', hasGap: welcome.position > welcome.joinPosition }
    }

    if (this.log.id === welcome.logId) {
      return { log: 'same', hasGap: replayedCount !== welcome.position - this.log.position }
    }

    return { log: 'new', hasGap: replayedCount !== welcome.position }
  }

  /** Applies the entries that we have missed. `listings` is the roster that the room has sent. */
  #replay(frames: readonly Frame[], listings: readonly RosterMember[]): LogEvent[] {
    const listedByAddress = new Map(listings.map((listing) => [listing.address, listing]))

    return frames.flatMap((frame) => {
      switch (frame.kind) {
        case 'access':
          return this.roster.setAccess(frame)

        case 'joined': {
          // The log has no metadata, so we take it from the roster if the member is still there.
          const { member } = frame
          const current = listedByAddress.get(member.address)
          const isStillListed = current?.joinPosition === member.joinPosition
          return this.#applyJoin(isStillListed ? { ...member, metadata: current.metadata } : member)
        }

        case 'logged': {
          const recovered = this.#recoverSender(frame, listedByAddress.get(frame.address))
          return [...recovered, ...this.#applyEntry(frame)]
        }

        default:
          return isEntry(frame) ? this.#applyEntry(frame) : []
      }
    })
  }

  /**
   * A replayed frame can come from a member that we do not know, because the log has evicted that
   * member's join. If the current roster lists a member that had this address before the frame was
   * logged, it must be the sender, so we add it now.
   */
  #recoverSender(frame: FrameOf<'logged'>, listing: RosterMember | undefined): RosterChange[] {
    const isSender = listing !== undefined && listing.joinPosition < frame.position
    if (!isSender || this.#isOurSession(listing)) {
      return []
    }

    const isKnown = this.roster.at(frame.address)?.joinPosition === listing.joinPosition
    return isKnown ? [] : this.roster.upsert(listing)
  }

  /** Applies one entry of the log. */
  #applyEntry(frame: EntryFrame): LogEvent[] {
    const position = logPosition(frame)

    switch (frame.kind) {
      case 'joined':
        return this.#applyJoin(frame.member)

      // The room confirms a frame of our own.
      case 'appended':
        return [toLogEvent({ kind: 'appended', position, token: frame.token })]

      // Someone outside the room has lost access. If we still expect it back, it departs now.
      case 'revoked': {
        const connectionId = toBase64url(frame.session)
        const event = toLogEvent({ kind: 'revocation', position, connectionId })
        return [event, ...this.roster.revokeMissing(frame)]
      }

      // Another member has appended a frame.
      case 'logged': {
        const member = this.roster.at(frame.address)
        if (member === undefined) {
          return [{ kind: 'drop', reason: 'unknown-peer' }]
        }

        return [toLogEvent({ kind: 'frame', position, member, payload: frame.payload })]
      }

      case 'left': {
        const member = this.roster.at(frame.address)
        if (member === undefined) {
          return []
        }

        const departure = DEPARTURES[frame.reason]
        const entry = toLogEvent({ kind: 'leave', position, member, departure })
        return [entry, ...this.roster.leave(frame.address, departure)]
      }
    }
  }

  #applyJoin(listing: RosterMember): LogEvent[] {
    const position = listing.joinPosition
    if (this.#isOurSession(listing)) {
      this.self = listing
      return [toLogEvent({ kind: 'ownJoin', position })]
    }

    // The roster ignores a listing whose session belongs to another peer.
    const changes = this.roster.upsert(listing)
    const member = this.roster.at(listing.address)
    const isAccepted = member !== undefined && equalBytes(member.session, listing.session)

    return isAccepted ? [...changes, toLogEvent({ kind: 'join', position, member })] : changes
  }

  /** Applies a change of a member's state, which has no position in the log. */
  #applyStateChange(frame: Exclude<LiveFrame, EntryFrame>): LogEvent[] {
    switch (frame.kind) {
      case 'reconnecting':
        return this.#dropsLostMembers
          ? this.roster.leave(frame.address, 'timeout')
          : this.roster.markReconnecting(frame.address)
      case 'returned':
        return this.#isOurSession(frame.member) ? [] : this.roster.upsert(frame.member)
      case 'metadata':
        return this.roster.setMetadata(frame.address, frame.metadata)
      case 'access':
        return this.roster.setAccess(frame)
    }
  }

  #isOurSession({ session }: RosterMember): boolean {
    return equalBytes(session, this.#session)
  }

  #countsAsDeparted({ connectedAtMs }: RosterMember): boolean {
    return this.#dropsLostMembers && connectedAtMs === NOT_CONNECTED
  }
}

function isEntry(frame: Frame): frame is EntryFrame {
  return ENTRY_KINDS.some((kind) => kind === frame.kind)
}

function isAccess(frame: Frame): frame is FrameOf<'access'> {
  return frame.kind === 'access'
}

function logPosition(frame: EntryFrame): number {
  return frame.kind === 'joined' ? frame.member.joinPosition : frame.position
}

function toLogEvent(entry: LogEntry): LogEvent {
  return { kind: 'logEntry', entry }
}
