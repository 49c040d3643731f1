// Builds the `join` frame with which each new socket enters a room. It remembers what the room
// needs in order to continue our membership after a lost socket, or after a restart of its own.

import { NO_BYTES } from '../../base/units.ts'
import { WIRE_VERSION } from '../../wire/frame-registry.ts'
import type { JoinFrame, WelcomeFrame } from '../../wire/frames.ts'
import type { RoomClientConfig } from './host-interface.ts'

/**
 * The room answers a join by replaying the log entries that we have missed, and then listing its
 * members. A join is *interrupted* if the socket breaks in between. The replay may be too much for
 * a slow connection, so after this many interrupted joins in a row we ask for none.
 */
const INTERRUPTED_JOINS_MAX = 2

/** A join with this log id asks for no replay. */
const NO_LOG = 0

export class JoinBuilder {
  readonly #config: RoomClientConfig
  #metadata: Uint8Array
  #credentials: Uint8Array
  #metadataInLastJoin: Uint8Array
  #interruptedJoins = 0
  /**
   * The latest time at which we have seen the room accept a member's socket. Members elect their
   * host by these times, so the room must give out only later ones. We remind it with each join,
   * because it forgets them when it restarts.
   */
  #latestConnectedAtMs = 0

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
  get hasMetadataChanged(): boolean {
    return this.#metadataInLastJoin !== this.#metadata
  }

  /** `log` says which of the room's logs we have read, and how far. */
  nextJoin(log: { readonly id: number; readonly position: number }): JoinFrame {
    const { peer, sessionSecret, dropsLostMembers } = this.#config
    // A client that drops members as soon as they lose their socket asks for no replay.
    const wantsReplay = !dropsLostMembers && this.#interruptedJoins < INTERRUPTED_JOINS_MAX
    this.#metadataInLastJoin = this.#metadata

    return {
      kind: 'join',
      version: WIRE_VERSION,
      peer,
      session: sessionSecret,
      // The caller may replace this with the first message of a handshake.
      hello: NO_BYTES,
      membership: {
        logId: wantsReplay ? log.id : NO_LOG,
        position: log.position,
        term: this.#latestConnectedAtMs,
        credentials: this.#credentials,
      },
      metadata: this.#metadata,
    }
  }

  setMetadata(metadata: Uint8Array): void {
    this.#metadata = metadata
  }

  setCredentials(credentials: Uint8Array): void {
    this.#credentials = credentials
  }

  onInterrupted(): void {
    this.#interruptedJoins++
  }

  onCompleted(welcome: WelcomeFrame): void {
    this.#interruptedJoins = 0
    this.noteConnectedAt(welcome.connectedAtMs)
  }

  noteConnectedAt(connectedAtMs: number): void {
    this.#latestConnectedAtMs = Math.max(this.#latestConnectedAtMs, connectedAtMs)
  }
}
