// Records tracing spans for the tasks of `compute.map`, by watching the frames that peers.ts sends
// and receives. The *owner*, which is the peer that called `map`, has a span from each assignment
// to its result. The peer that runs the task has one from the task's arrival to its answer.

import type { Frame } from '../../../protocol/features/compute/frames.ts'
import type { FeatureHost, SpanOutcome } from '../../host/index.ts'

/**
 * Maximum number of open spans in each role. Without a limit, they would pile up if a peer sent
 * tasks that are never answered, for example to a client without workers.
 */
const OPEN_SPANS_MAX = 1_024

/** Watches the frames that pass between this client and its peers, itself included. */
export class TaskTracer {
  readonly #asOwner: TaskSpans
  readonly #asWorker: TaskSpans

  constructor(host: FeatureHost) {
    this.#asOwner = new TaskSpans(host, 'owner')
    this.#asWorker = new TaskSpans(host, 'worker')
  }

  traceSent(to: string, frame: Frame): void {
    if (frame.kind === 'task') {
      this.#asOwner.start(to, frame)
    } else if (frame.kind === 'cancelJob') {
      this.#asOwner.abandon(to, frame.job)
    } else if (frame.kind === 'result') {
      this.#asWorker.end(to, frame)
    }
  }

  traceReceived(from: string, frame: Frame): void {
    if (frame.kind === 'task') {
      this.#asWorker.start(from, frame)
    } else if (frame.kind === 'cancelJob') {
      this.#asWorker.abandon(from, frame.job)
    } else if (frame.kind === 'result') {
      this.#asOwner.end(from, frame)
    }
  }

  abandonPeer(peer: string): void {
    this.#asOwner.abandon(peer)
    this.#asWorker.abandon(peer)
  }
}

/** The open spans of this client in one role: as the owner of tasks, or as their worker. */
class TaskSpans {
  readonly #host: FeatureHost
  readonly #isSender: boolean
  /** The function that ends each span, keyed by `<peer>/<job>/<index>`. */
  readonly #open = new Map<string, (outcome: SpanOutcome) => void>()

  constructor(host: FeatureHost, role: 'owner' | 'worker') {
    this.#host = host
    this.#isSender = role === 'owner'
  }

  start(peer: string, { job, index, traceId, data }: Frame<'task'>): void {
    // A faulty peer may send the same task twice.
    const key = `${peer}/${job}/${index}`
    if (this.#open.has(key) || this.#open.size >= OPEN_SPANS_MAX) {
      return
    }

    const span = {
      type: 'task',
      id: traceId,
      bytes: data.length,
      isSender: this.#isSender,
    } as const
    const end = this.#host.report.tracer?.start(span)
    if (end !== undefined) {
      this.#open.set(key, end)
    }
  }

  end(peer: string, { job, index, status }: Frame<'result'>): void {
    const key = `${peer}/${job}/${index}`
    this.#open.get(key)?.(status === 'done' ? 'done' : 'failed')
    this.#open.delete(key)
  }

  /** Fails the spans that will get no result: those of one job, or all of a peer that has left. */
  abandon(peer: string, job?: number): void {
    const prefix = job === undefined ? `${peer}/` : `${peer}/${job}/`
    for (const [key, end] of this.#open) {
      if (key.startsWith(prefix)) {
        this.#open.delete(key)
        end('failed')
      }
    }
  }
}
