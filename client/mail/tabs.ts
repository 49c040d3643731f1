// Connects the tabs of one identity and elects a leader among them. The leader owns the mailbox
// connection, the outbox and the encryption keys. It sends messages on behalf of the other tabs,
// and forwards received messages to them. In Node, the "tabs" are the clients that share a
// directory, in any number of processes (processes.ts).
//
// The leader is whoever holds a lock. A lock alone is not enough in a browser, where a tab can be
// suspended at any moment and resume much later with stale keys in memory. So there are three
// mechanisms:
//
// 1. A tab that is about to be frozen or cached releases the lock, and requests it again when it
//    resumes.
// 2. A tab can also stop without any event, so followers ping the leader and steal the lock if it
//    stays silent.
// 3. Two tabs may still briefly both believe that they lead, so safety comes from fencing. A new
//    leader writes a fencing token to storage before reading anything, after which the database
//    rejects the commits of earlier leaders. Mail always commits before it sends or acknowledges an
//    envelope, so a former leader can do no harm.

import {
  type Alarm,
  type FeatureHost,
  loadCode,
  nowMs,
  type Storage,
  setAlarm,
} from '../core/index.ts'
import { openTabChannel } from '../core/internals.ts'
import type { TabMessage } from './tab-messages.ts'

export interface MailTabs {
  post(message: TabMessage): void
  /** Resolves when this tab has received everything that other tabs have posted so far. */
  drain(): Promise<void>
  close(): Promise<void>
}

/** Tells this Node process, or this worker thread, from the others. */
const PROCESS_ID = String(Math.random())

/** Opens the channel to this identity's other tabs, and in Node to its other processes. */
export function connectTabs(
  host: FeatureHost,
  device: Promise<string>,
  receive: (message: TabMessage) => void,
): MailTabs {
  const { self, storage } = host
  const { network } = host.self
  if (storage.processes === undefined) {
    return connectByBroadcast(`${self.id} ${network}`, device, receive)
  }

  let isClosed = false
  const local = connectByBroadcast(`${self.id} ${network} ${PROCESS_ID}`, device, receive)
  const failed = host.report.failure('reaching other processes')
  const remote = loadCode(() => import('./processes.ts'))
    .then(
      ({ ProcessChannel }) =>
        new ProcessChannel({ storage, processId: PROCESS_ID, receive, failed }),
    )
    .catch(failed)

  return {
    post: (message) => {
      if (!isClosed) {
        local.post(message)
        void remote.then((channel) => channel?.post(message))
      }
    },
    drain: async () => {
      await Promise.all([local.drain(), remote.then((channel) => channel?.drain())])
    },
    close: async () => {
      isClosed = true
      await Promise.all([local.close(), remote.then((channel) => channel?.close())])
    },
  }
}

/**
 * Messages are tagged with the device id, because one Node process may open the same identity from
 * two directories, which count as separate devices.
 */
function connectByBroadcast(
  name: string,
  device: Promise<string>,
  receive: (message: TabMessage) => void,
): MailTabs {
  const channel = openTabChannel(`waypost mail ${name}`)
  if (channel === undefined) {
    return { post() {}, drain: async () => {}, close: async () => {} }
  }

  // A channel does not receive its own messages, so `drain` posts a marker from a second channel.
  // The marker arrives after everything that the other tabs have already posted.
  const echo = new BroadcastChannel(channel.name)
  const echoId = Math.random()
  const draining: (() => void)[] = []
  channel.onmessage = async ({
    data: [from, message],
  }: MessageEvent<[string | number, TabMessage]>) => {
    if (from === (await device) && !isClosed) {
      receive(message)
    } else if (from === echoId) {
      draining.shift()?.()
    }
  }

  echo.onmessage = () => {} // Node would otherwise keep every message for a later listener.

  // In Node, these channels must not keep the process alive.
  for (const each of [channel, echo]) {
    ;(each as { unref?: () => void }).unref?.()
  }

  let isClosed = false
  return {
    post: (message) => {
      if (!isClosed) {
        void device.then((from) => channel.postMessage([from, message]))
      }
    },
    drain: () =>
      new Promise((resolve) => {
        if (isClosed) {
          return resolve()
        }

        draining.push(resolve)
        echo.postMessage([echoId])
      }),
    close: async () => {
      isClosed = true
      echo.close()

      for (const resolve of draining.splice(0)) {
        resolve()
      }

      void device.then(() => channel.close())
    },
  }
}

export interface ElectionListener {
  /**
   * This tab is the leader until `term` aborts. It must only write through `storage`, which is
   * fenced.
   */
  elected(storage: Storage, term: AbortSignal): void
  /** Pings the leader. Call `leaderAnswered` when it replies. */
  ping(): void
  /** The lock or the storage failed. The election is repeated after a pause. */
  failed(problem: unknown): void
}

const LOCK = 'tab'
const PING_INTERVAL_MS = 2_000
/**
 * Number of unanswered pings after which the leader is presumed dead. We count pings rather than
 * time, so that a follower that was itself suspended does not depose a healthy leader.
 */
const UNANSWERED_PINGS_MAX = 3
const RETRY_MS = 5_000

export class Election {
  readonly #storage: Storage
  readonly #listener: ElectionListener
  readonly #watching = new AbortController()
  /** Aborting this releases the lock, or withdraws the pending request for it. */
  #term = new AbortController()
  /** The timer for the next ping, or for the next attempt after a failure. */
  #alarm: Alarm | undefined
  #unansweredPings = 0

  constructor(storage: Storage, listener: ElectionListener) {
    this.#storage = storage
    this.#listener = listener
    this.#watchLifecycle()
    void this.#campaign()
  }

  leaderAnswered(): void {
    this.#unansweredPings = 0
  }

  /** Steps down, so that the next leader (possibly this tab) starts afresh from storage. */
  restartLater(): void {
    this.#resign()
    if (!this.#watching.signal.aborted) {
      this.#alarm = setAlarm(nowMs() + RETRY_MS, () => void this.#campaign())
    }
  }

  close(): void {
    this.#watching.abort()
    this.#resign()
  }

  #resign(): void {
    this.#alarm?.cancel()
    this.#term.abort()
  }

  async #campaign(steal = false): Promise<void> {
    this.#resign()
    this.#term = new AbortController()

    const { signal } = this.#term
    const onLost = () => void (signal.aborted || this.#campaign())
    this.#unansweredPings = 0
    this.#ping()

    try {
      const release = await this.#storage.lock(LOCK, { signal, steal, onLost })
      if (signal.aborted) {
        return release()
      }

      signal.addEventListener('abort', release)
      this.#alarm?.cancel()

      const commit = await this.#storage.fence(LOCK, onLost)
      if (!signal.aborted) {
        this.#listener.elected({ ...this.#storage, commit }, signal)
      }
    } catch (problem) {
      if (signal.aborted) {
        return // We withdrew the request ourselves.
      }

      this.restartLater()
      this.#listener.failed(problem)
    }
  }

  #ping(): void {
    if (this.#unansweredPings++ === UNANSWERED_PINGS_MAX) {
      this.#campaign(true)
      return
    }

    this.#listener.ping()

    // In Node, a lock cannot be stolen, so further pings would be of no use.
    if (typeof indexedDB !== 'undefined') {
      this.#alarm = setAlarm(nowMs() + PING_INTERVAL_MS, () => this.#ping())
    }
  }

  #watchLifecycle(): void {
    if (typeof document === 'undefined') {
      return
    }

    const until = { signal: this.#watching.signal }
    const resume = () => void (this.#term.signal.aborted && this.#campaign())
    document.addEventListener('freeze', () => this.#resign(), until)
    document.addEventListener('resume', resume, until)

    // A page that is being unloaded rather than cached keeps the lock, so that its final commits
    // succeed.
    globalThis.addEventListener?.('pagehide', ({ persisted }) => persisted && this.#resign(), until)
    globalThis.addEventListener?.('pageshow', resume, until)
  }
}
