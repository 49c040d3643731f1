// Reads the room's log, and keeps the roster in step with it.
//
// A new socket receives a welcome, a replay of the entries that we have missed, and the current
// roster. `enter` applies all of them at once: first the replay, in order, and then whatever
// difference to the roster remains. If the replay was complete, that difference is only state, such
// as who is reconnecting. Afterwards, `read` applies each frame as it arrives.

import { equalBytes } from '../../base/bytes.ts'
import type { DropReason } from '../../base/drops.ts'
import type { LeftReason } from '../../wire/frame-registry.ts'
import type { Frame, FrameOf, RosterMember, WelcomeFrame } from '../../wire/frames.ts'
import { type Departure, type KnownMember, Roster, type RosterChange } from './roster.ts'

export type LogEntry = { readonly position: number } & (
  | { readonly kind: 'join'; readonly member: KnownMember }
  | { readonly kind: 'leave'; readonly member: KnownMember; readonly departure: Departure }
  | { readonly kind: 'frame'; readonly member: KnownMember; readonly payload: Uint8Array }
  /** One of our own frames, identified by the token with which we appended it. */
  | { readonly kind: 'appended'; readonly token: number }
  /** Occurs only in a replay: our grace period had ended, or the log is new. */
  | { readonly kind: 'ownJoin' }
  /** Someone who is not in the room, but may hold its key, has lost access. */
  | { readonly kind: 'revocation' }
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
  | { readonly kind: 'resumed'; readonly resumption: Resumption }
  | { readonly kind: 'logged'; readonly entry: LogEntry }
  | { readonly kind: 'drop'; readonly reason: DropReason }

export type OwnEntry = Pick<RosterMember, 'address' | 'joinPosition' | 'connectedAtMs'>

export type RosterFrame = EntryFrame | FrameOf<'reconnecting' | 'returned' | 'metadata' | 'access'>

const DEPARTURES: Readonly<Record<LeftReason, Departure>> = {
  closed: 'left',
  timeout: 'timeout',
  revoked: 'revoked',
}

export class LogReader {
  readonly roster = new Roster()
  /** The id is 0 until we first enter the room. */
  readonly log = { id: 0, position: 0 }
  /** Our own entry, as of the last welcome. */
  self: OwnEntry | undefined
  readonly #session: Uint8Array
  readonly #dropsLostMembers: boolean

  constructor(session: Uint8Array, dropsLostMembers: boolean) {
    this.#session = session
    this.#dropsLostMembers = dropsLostMembers
  }

  /** `frames` are all that the socket has received, up to the last part of the roster. */
  enter(welcome: WelcomeFrame, frames: readonly Frame[], nowMs: number): LogEvent[] {
    const listed = frames.flatMap((frame) => (frame.kind === 'roster' ? frame.members : []))
    const resumption = this.#resumptionOf(welcome, frames.filter(isEntry).length)
    if (resumption.log === 'new') {
      this.roster.logReplaced(nowMs)
      this.self = undefined
    }

    const replayed = this.#replay(frames, listed)
    const { logId, position, address, joinPosition, connectedAtMs } = welcome
    this.log.id = logId
    this.log.position = position
    this.self = { address, joinPosition, connectedAtMs }

    // The current rights come before the welcome, and replace those that the replay has set.
    const rights = frames.slice(0, frames.indexOf(welcome)).filter(isAccess)
    const described = rights.flatMap((frame) => this.roster.setAccess(frame))

    const others = listed.filter((entry) => !this.#isOwn(entry) && !this.#isDropped(entry))
    const matched = this.roster.match(others)
    const awaited = this.roster
      .awaited()
      .map((member) => ({ kind: 'reachChanged', member }) as const)

    return [{ kind: 'resumed', resumption }, ...replayed, ...described, ...matched, ...awaited]
  }

  read(frame: RosterFrame): LogEvent[] {
    if (!isEntry(frame)) {
      return this.#update(frame)
    }

    // The room skips no entry on an open socket, but we do not rely on that.
    const position = positionOf(frame)
    const hasGap = position > this.log.position + 1
    this.log.position = position

    const events = this.#apply(frame)
    return hasGap ? [{ kind: 'resumed', resumption: { log: 'same', hasGap } }, ...events] : events
  }

  #resumptionOf(welcome: WelcomeFrame, replayed: number): Resumption {
    if (this.log.id === 0) {
      // If an earlier welcome was lost, we have been a member for longer than we knew.
      return { log: 'first', hasGap: welcome.position > welcome.joinPosition }
    }

    if (this.log.id === welcome.logId) {
      return { log: 'same', hasGap: replayed !== welcome.position - this.log.position }
    }

    return { log: 'new', hasGap: replayed !== welcome.position }
  }

  #replay(frames: readonly Frame[], listed: readonly RosterMember[]): LogEvent[] {
    const listedAt = new Map(listed.map((entry) => [entry.address, entry]))
    return frames.flatMap((frame) => {
      if (frame.kind === 'access') {
        return this.roster.setAccess(frame)
      }

      if (frame.kind === 'joined') {
        // The log has no metadata.
        const current = listedAt.get(frame.member.address)
        const isCurrent = current?.joinPosition === frame.member.joinPosition
        return this.#join({ ...frame.member, ...(isCurrent && { metadata: current.metadata }) })
      }

      if (frame.kind === 'logged') {
        return [...this.#recoverSender(frame, listedAt.get(frame.address)), ...this.#apply(frame)]
      }

      return isEntry(frame) ? this.#apply(frame) : []
    })
  }

  /** If the log has lost the join of a frame's sender, the roster may still identify the sender. */
  #recoverSender(frame: FrameOf<'logged'>, listed: RosterMember | undefined): RosterChange[] {
    const isSender = listed !== undefined && listed.joinPosition < frame.position
    const isKnown = this.roster.at(frame.address)?.joinPosition === listed?.joinPosition
    return isSender && !isKnown && !this.#isOwn(listed) ? this.roster.see(listed) : []
  }

  #apply(frame: EntryFrame): LogEvent[] {
    if (frame.kind === 'joined') {
      return this.#join(frame.member)
    }

    const { position } = frame
    if (frame.kind === 'appended') {
      return [logged({ kind: 'appended', position, token: frame.token })]
    }

    if (frame.kind === 'revoked') {
      return [logged({ kind: 'revocation', position }), ...this.roster.revokeAwaited(frame)]
    }

    const member = this.roster.at(frame.address)
    if (frame.kind === 'logged') {
      return member === undefined
        ? [{ kind: 'drop', reason: 'unknown-peer' }]
        : [logged({ kind: 'frame', position, member, payload: frame.payload })]
    }

    if (member === undefined) {
      return []
    }

    const departure = DEPARTURES[frame.reason]
    const entry = logged({ kind: 'leave', position, member, departure })
    return [entry, ...this.roster.leave(frame.address, departure)]
  }

  #join(entry: RosterMember): LogEvent[] {
    const position = entry.joinPosition
    if (this.#isOwn(entry)) {
      this.self = entry
      return [logged({ kind: 'ownJoin', position })]
    }

    const changes = this.roster.see(entry)
    const member = this.roster.at(entry.address)
    const isAccepted = member !== undefined && equalBytes(member.session, entry.session)

    return isAccepted ? [...changes, logged({ kind: 'join', position, member })] : changes
  }

  #update(frame: Exclude<RosterFrame, EntryFrame>): RosterChange[] {
    switch (frame.kind) {
      case 'reconnecting':
        return this.#dropsLostMembers
          ? this.roster.leave(frame.address, 'timeout')
          : this.roster.miss(frame.address)
      case 'returned':
        return this.#isOwn(frame.member) ? [] : this.roster.see(frame.member)
      case 'metadata':
        return this.roster.describe(frame.address, frame.metadata)
      case 'access':
        return this.roster.setAccess(frame)
    }
  }

  #isOwn({ session }: RosterMember): boolean {
    return equalBytes(session, this.#session)
  }

  #isDropped({ connectedAtMs }: RosterMember): boolean {
    return this.#dropsLostMembers && connectedAtMs === 0
  }
}

const ENTRY_KINDS = ['joined', 'left', 'logged', 'appended', 'revoked'] as const
type EntryFrame = FrameOf<(typeof ENTRY_KINDS)[number]>

function isEntry(frame: Frame): frame is EntryFrame {
  return ENTRY_KINDS.some((kind) => kind === frame.kind)
}

function isAccess(frame: Frame): frame is FrameOf<'access'> {
  return frame.kind === 'access'
}

function positionOf(frame: EntryFrame): number {
  return frame.kind === 'joined' ? frame.member.joinPosition : frame.position
}

function logged(entry: LogEntry): LogEvent {
  return { kind: 'logged', entry }
}
