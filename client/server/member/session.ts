// A *session* is one run of the backend's Waypost client, from the first job after a pause until
// there is no more work. It holds the client, and pools of the rooms and documents that jobs have
// open. backend-client.ts opens and closes it.
//
// The *backend* is the Durable Object that acts for the application's server.

import { sleep } from '../../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import type { BackendHost } from '../../../protocol/server/backend-host.ts'
import type { Backlog } from '../../../protocol/server/schedule.ts'
import { getFeatureHost, nowMs, type ReadyRoom, type ReadyWaypost } from '../../core/index.ts'
import type { MailStatus } from '../../mail/index.ts'
import { connectBackend } from './backend-identity.ts'
import { IdlePool } from './idle-pool.ts'
import { RoomLog } from './room-log.ts'

/**
 * How long the backend stays in a room after a job. That is long enough for consecutive messages to
 * share one join, and short enough that it hardly lingers as a member.
 */
const ROOM_IDLE_MS = 1_000
/**
 * How long a document stays open after a job. An edit consists of two jobs, a read and a write,
 * between which the application's callback runs.
 */
const DOCUMENT_IDLE_MS = 5_000
/** How long a wake-up waits for the outbox to empty, before it leaves the rest to the next one. */
const MAIL_WAIT_MS = 20_000
const MAIL_POLL_MS = 100

export class BackendSession {
  readonly waypost: ReadyWaypost
  readonly rooms: IdlePool<ReadyRoom>
  /** The documents of rooms, by the name of the room. */
  readonly documents: IdlePool<RoomLog>
  #isClosed = false

  static async open(host: BackendHost): Promise<BackendSession> {
    return new BackendSession(await connectBackend(host))
  }

  private constructor(waypost: ReadyWaypost) {
    const { report } = getFeatureHost(waypost, 'server')
    this.waypost = waypost

    this.rooms = new IdlePool<ReadyRoom>({
      idleMs: ROOM_IDLE_MS,
      open: (name) => waypost.room(name, { timeoutMs: DEFAULT_TIMEOUT_MS }).ready,
      isUsable: (room) => room.state !== 'closed',
      close: (room) => room.close(),
      onCloseError: report.failure('leaving a room'),
    })

    this.documents = new IdlePool<RoomLog>({
      idleMs: DOCUMENT_IDLE_MS,
      open: (room) => RoomLog.open(waypost, room, 'content'),
      isUsable: (log) => !log.hasEnded,
      close: async (log) => log.close(),
      onCloseError: report.failure('closing a document'),
    })

    waypost.on('close', () => {
      this.#isClosed = true
    })
  }

  get isClosed(): boolean {
    return this.#isClosed
  }

  /**
   * The state of the mail that we have sent: `unsent` while any is in the outbox, and `unconfirmed`
   * while any awaits confirmation. Until the mailbox is open, the client may not have read its
   * stored outbox, so we assume `unsent`.
   */
  get backlog(): Backlog {
    const { mail }: { mail?: MailStatus } = this.waypost.status().report
    if (mail?.state !== 'open' || mail.outbox > 0) {
      return 'unsent'
    }

    return mail.unconfirmed > 0 ? 'unconfirmed' : 'none'
  }

  /** Waits, for a limited time, until the mailbox is open and the outbox is empty. */
  async waitForOutbox(): Promise<void> {
    const endMs = nowMs() + MAIL_WAIT_MS
    while (this.backlog === 'unsent' && !this.isClosed && nowMs() < endMs) {
      await sleep(MAIL_POLL_MS)
    }
  }

  async close(): Promise<void> {
    await Promise.all([this.rooms.closeAll(), this.documents.closeAll()])
    await this.waypost.close()
  }
}
