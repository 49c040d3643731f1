// Opens a session of the backend, which holds its Waypost client, and pools of the rooms and
// documents that jobs have open. The keys of the rooms' documents come from this client's identity.

import { LOCAL_ORIGIN } from '../../../../protocol/core/access/server.ts'
import { SECRET_LENGTH_MIN } from '../../../../protocol/core/admission/keys.ts'
import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { utf8 } from '../../../../protocol/core/base/formats/bytes.ts'
import { decode, encode, u32 } from '../../../../protocol/core/base/formats/codec.ts'
import { sleep } from '../../../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../../protocol/core/base/timeouts.ts'
import {
  BACKEND_SETTINGS,
  type BackendHost,
  readValue,
} from '../../../../protocol/features/server/backend-host.ts'
import type { Backlog } from '../../../../protocol/features/server/schedule.ts'
import {
  getFeatureHost,
  nowMs,
  openSuite,
  type ReadyRoom,
  type ReadyWaypost,
} from '../../../host/index.ts'
import { type MailStatus, openMail } from '../../../mail/index.ts'
import { createHostedClient } from '../../../startup/hosted.ts'
import { IdlePool } from './idle-pool.ts'
import { localNetwork } from './local-network.ts'
import { ObjectRows } from './object-rows.ts'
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
  /** The same for feeds, which need a document's keys but not its content. */
  readonly feeds: IdlePool<RoomLog>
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

    const createLogPool = (purpose: 'content' | 'acl') =>
      new IdlePool<RoomLog>({
        idleMs: DOCUMENT_IDLE_MS,
        open: (room) => RoomLog.open(waypost, room, purpose),
        isUsable: (log) => !log.hasEnded,
        close: async (log) => log.close(),
        onCloseError: report.failure('closing a document'),
      })
    this.documents = createLogPool('content')
    this.feeds = createLogPool('acl')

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
    await Promise.all([this.rooms.closeAll(), this.documents.closeAll(), this.feeds.closeAll()])
    await this.waypost.close()
  }
}

// ---- the backend's identity ---------------------------------------------------------------------
//
// Backups copy the object's storage, so the identity is derived from the Worker's secrets on each
// start, and is never stored. If those secrets change, the user directory refuses the new identity
// like that of any user, and putting them back repairs that. The backend replaces its identity in
// the directory, which is final, only if the operator has raised BACKEND_KEY_VERSION.

/** Holds the version of the identity that the directory has, unless that is the first. */
const ENROLLED_VERSION_KEY = 'key-version'
const FIRST_VERSION = 1

/**
 * A value can have several megabytes, so only this many are read at once in order to erase them.
 */
const ERASED_PER_BATCH = 8
/** Sorts after every key in the store. */
const END_OF_KEYS = '~'

async function connectBackend(host: BackendHost): Promise<ReadyWaypost> {
  const isReplacing = isReplacementDue(host)
  const client = createHostedClient({
    ...localNetwork(host.env),
    edge: new URL(LOCAL_ORIGIN),
    network: host.network,
    rows: new ObjectRows(host.store),
    secret: await deriveSecret(host),
    replace: isReplacing ? { identity: true } : undefined,
  })

  openMail(client)
  const waypost = await client.ready.catch(explainRefusal)

  if (isReplacing) {
    host.store.write(new Map([[ENROLLED_VERSION_KEY, encode(u32, keyVersion(host))]]))
  }

  return waypost
}

/**
 * Empties the store if the identity is about to be replaced. It then describes documents and mail
 * that the new identity cannot use, and is encrypted with a key that may have leaked. Call this
 * before anything reads the store.
 */
export function eraseReplacedIdentity(host: BackendHost): void {
  if (!isReplacementDue(host)) {
    return
  }

  const readBatch = () => host.store.read('', END_OF_KEYS, ERASED_PER_BATCH)
  for (let batch = readBatch(); batch.length > 0; batch = readBatch()) {
    host.store.write(new Map(batch.map(({ key }) => [key, undefined])))
  }
}

function keyVersion({ env }: BackendHost): number {
  return BACKEND_SETTINGS.BACKEND_KEY_VERSION.read('BACKEND_KEY_VERSION', env.BACKEND_KEY_VERSION)
}

function isReplacementDue(host: BackendHost): boolean {
  const stored = readValue(host.store, ENROLLED_VERSION_KEY)
  const enrolledVersion = stored === undefined ? FIRST_VERSION : decode(u32, stored)
  return keyVersion(host) > enrolledVersion
}

/** The label differs from that of users' secrets, so no user id yields the same one. */
async function deriveSecret(host: BackendHost): Promise<Uint8Array> {
  const serverSecret = host.env.BACKEND_SECRET || host.env.IDENTITY_SECRET || ''
  if (serverSecret.length < SECRET_LENGTH_MIN) {
    const problem = `the edge needs a BACKEND_SECRET or an IDENTITY_SECRET of at least ${SECRET_LENGTH_MIN} characters, to derive the backend's keys`
    throw new WaypostError('unsupported', problem, {
      hint: 'Set a random BACKEND_SECRET on the edge, and keep a copy of it.',
    })
  }

  const { hash } = await openSuite()
  const label = `waypost/1 backend identity ${keyVersion(host)} ${host.network}`
  return hash.hmac(utf8(serverSecret), utf8(label))
}

/** The client's own errors for a refused identity speak of users and logins. */
function explainRefusal(error: unknown): never {
  const isRefused =
    error instanceof WaypostError &&
    (error.code === 'identity-conflict' || error.reason === 'identity-replaced')
  if (!isRefused) {
    throw error
  }

  const problem =
    "the backend's keys have changed, because the edge has another IDENTITY_SECRET, BACKEND_SECRET or BACKEND_KEY_VERSION than before"
  throw new WaypostError('identity-conflict', problem, {
    cause: error,
    hint: "Put the former value back. If it is lost or has leaked, raise BACKEND_KEY_VERSION, which gives up all rooms' documents.",
  })
}
