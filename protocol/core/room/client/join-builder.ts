// Builds the `join` frame with which each new socket enters a room. It remembers what the room
// needs in order to continue our membership after a lost socket, or after a restart of its own.

import { NO_BYTES } from '../../base/units.ts'
import { WIRE_VERSION } from '../../wire/frame-registry.ts'
import type { JoinFrame, WelcomeFrame } from '../../wire/frames.ts'
import type { RoomClientConfig } from './host-interface.ts'

/**
 * A new socket normally gets a *replay* of the log entries that we have missed, which may be more
 * than a slow connection can download within the join timeout. Once this many sockets in a row have
 * broken before the end of the room's first frames, we therefore ask for no replay.
 */
const UNFINISHED_REPLAYS_MAX = 2

/** A join with this log id asks for no replay. */
const NO_LOG = 0

export class JoinBuilder {
  readonly #config: RoomClientConfig
  #metadata: Uint8Array
  #credentials: Uint8Array
  /** Derived from our password, or 0. Room-wide frames reach only the same audience. */
  #audience = 0
  #metadataInLastJoin: Uint8Array
  #unfinishedReplays = 0
  /**
   * The highest *term* that we have seen. A member's term is its `connectedAtMs`, the time at which
   * the room accepted its socket. Clients elect the room's host by comparing terms, so new ones
   * must always be higher. Each join carries this value, because a restarted room has lost it.
   */
  #highestTerm = 0

  constructor(config: RoomClientConfig) {
    this.#config = config
    this.#credentials = config.credentials ?? NO_BYTES
    this.#metadata = config.metadata
    this.#metadataInLastJoin = config.metadata
  }

  /** Our current metadata, which the other members see in the room's list of members. */
  get metadata(): Uint8Array {
    return this.#metadata
  }

  /** True if our metadata has changed since our last join. */
  get hasNewerMetadata(): boolean {
    return this.#metadataInLastJoin !== this.#metadata
  }

  /** `log` says which of the room's logs we have read, and how far. */
  nextJoin(log: { readonly id: number; readonly position: number }): JoinFrame {
    const { peer, sessionSecret, dropsLostMembers } = this.#config
    // A client that drops members as soon as they lose their socket asks for no replay.
    const wantsReplay = !dropsLostMembers && this.#unfinishedReplays < UNFINISHED_REPLAYS_MAX
    this.#metadataInLastJoin = this.#metadata

    return {
      kind: 'join',
      version: WIRE_VERSION,
      peer,
      session: sessionSecret,
      // The caller may replace this with the first message of a handshake.
      hello: new Uint8Array(),
      // With these, the room can continue our membership.
      stay: {
        logId: wantsReplay ? log.id : NO_LOG,
        position: log.position,
        audience: this.#audience,
        term: this.#highestTerm,
        credentials: this.#credentials,
      },
      metadata: this.#metadata,
    }
  }

  setMetadata(metadata: Uint8Array): void {
    this.#metadata = metadata
  }

  setCredentials(credentials: Uint8Array, audience: number): void {
    this.#credentials = credentials
    this.#audience = audience
  }

  /** The room has admitted a socket, which broke before we had received the list of members. */
  onReplayLost(): void {
    this.#unfinishedReplays++
  }

  onEntered(welcome: WelcomeFrame): void {
    this.#unfinishedReplays = 0
    this.noteTerm(welcome.connectedAtMs)
  }

  noteTerm(connectedAtMs: number): void {
    this.#highestTerm = Math.max(this.#highestTerm, connectedAtMs)
  }
}
