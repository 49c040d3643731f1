// Keeps a room's metrics while the room hibernates. They live in the attachments of the members'
// sockets, which need no storage. Each attachment has a JSON *note* with what that member last
// reported, and the first member's note also holds the state of the room.

import type { Member } from '../../protocol/core/room/server/member.ts'
import type { RoomMonitor } from '../../protocol/monitoring/room-monitor.ts'
import { encodeNote, type Note } from '../../protocol/monitoring/room-state.ts'
import type { ObservedRoom } from '../core/feature.ts'

/**
 * Minimum interval at which a busy room saves its counts. The interval is short, because a pending
 * timer keeps the room awake and billed.
 */
const SAVE_EVERY_MS = 10

export class NoteStore {
  readonly #room: ObservedRoom
  readonly #monitor: RoomMonitor
  #savedAtMs = 0
  #isSaveScheduled = false

  constructor(room: ObservedRoom, monitor: RoomMonitor) {
    this.#room = room
    this.#monitor = monitor
  }

  /** Gives the monitor back what was saved in the member's socket. */
  restore(member: Member): void {
    const note: Note = JSON.parse(this.#room.noteOf(member) ?? '{}')
    this.#monitor.restoreNote(member.address, note)
  }

  /** Saves the state of the room, at most once per `SAVE_EVERY_MS`. */
  saveRoomStateSoon(nowMs: number): void {
    if (this.#isSaveScheduled) {
      return
    }

    if (nowMs - this.#savedAtMs >= SAVE_EVERY_MS) {
      this.saveRoomState()
      return
    }

    this.#isSaveScheduled = true
    setTimeout(() => {
      this.#isSaveScheduled = false
      this.saveRoomState()
    }, SAVE_EVERY_MS)
  }

  /** Saves what a member has reported, and also the state of the room. */
  saveMemberAndRoom(member: Member): void {
    // The first member's note is written together with the state of the room.
    const [first] = this.#room.members()
    if (member !== first) {
      this.#room.saveNote(member, encodeNote(this.#monitor.createNote(member.address)))
    }

    this.saveRoomState()
  }

  saveRoomState(): void {
    const [first] = this.#room.members()
    if (first !== undefined) {
      this.#room.saveNote(first, encodeNote(this.#monitor.createNoteWithRoomState(first.address)))
    }

    this.#savedAtMs = Date.now()
  }
}
