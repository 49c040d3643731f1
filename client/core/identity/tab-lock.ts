// A lock for work that any tab may do, and that a tab which the browser has frozen must not block.
//
// The machine in protocol/core/identity/tab-lock.ts makes the decisions. This file connects it to
// the storage's lock, to the other tabs or processes, and to the page's lifecycle events.

import {
  type TabLockEffect,
  type TabLockInput,
  TabLockMachine,
} from '../../../protocol/core/identity/tab-lock.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import { openTabChannel } from '../base/platform.ts'
import type { ProcessSignal, Storage } from './storage.ts'

/** The part of a feature's host that the lock needs. */
interface TabLockHost {
  readonly storage: Storage
  readonly self: { readonly id: string; readonly network: string }
  readonly report: { failure(activity: string): (problem: unknown) => void }
}

export interface TabLockListener {
  /** This tab holds the lock until `term` aborts. A rejection counts as a failure of the lock. */
  onAcquired(term: AbortSignal): void | Promise<void>
  /** Another tab has shown that it holds the lock. */
  onHeldElsewhere?(): void
  /** The lock could not be taken. It is requested again after a pause. */
  onFailure(problem: unknown): void
}

/** Requests the lock, and does so again whenever this tab loses it, until `close` is called. */
export class TabLock {
  readonly #host: TabLockHost
  readonly #name: string
  readonly #listener: TabLockListener
  readonly #runner = new MachineRunner<TabLockInput, TabLockEffect>(
    new TabLockMachine(),
    (effect) => this.#perform(effect),
  )
  readonly #signals: Readonly<Record<'ping' | 'pong', ProcessSignal>>
  readonly #closing = new AbortController()
  /** Aborting this releases the lock, or withdraws the pending request for it. */
  #term: AbortController | undefined

  constructor(host: TabLockHost, name: string, listener: TabLockListener) {
    this.#host = host
    this.#name = name
    this.#listener = listener
    this.#signals = {
      ping: openSignal(host, `${name} ping`, () => this.#runner.dispatch({ kind: 'ping' })),
      pong: openSignal(host, `${name} pong`, () => {
        this.#runner.dispatch({ kind: 'pong' })
        listener.onHeldElsewhere?.()
      }),
    }

    this.#watchLifecycle()
    this.#runner.dispatch({ kind: 'start' })
  }

  /** Ends the term, if it is still running, because it turns out that the lock has been stolen. */
  markLost(term: AbortSignal): void {
    if (!term.aborted) {
      this.#runner.dispatch({ kind: 'lost' })
    }
  }

  /** Releases the lock after a failure, and requests it again after a pause. */
  retryLater(): void {
    this.#runner.dispatch({ kind: 'failed' })
  }

  close(): void {
    this.#closing.abort()
    this.#runner.dispatch({ kind: 'close' })
    this.#signals.ping.close()
    this.#signals.pong.close()
  }

  #perform(effect: TabLockEffect): void {
    switch (effect.kind) {
      case 'request':
        this.#term = new AbortController()
        void this.#acquire(this.#term.signal, effect.steal)
        return

      case 'release':
        return this.#term?.abort()

      case 'ping':
      case 'pong':
        try {
          this.#signals[effect.kind].send()
        } catch (problem) {
          this.#host.report.failure('reaching other tabs')(problem)
        }
    }
  }

  async #acquire(term: AbortSignal, steal: boolean): Promise<void> {
    try {
      const onLost = () => this.markLost(term)
      const release = await this.#host.storage.lock(this.#name, { signal: term, steal, onLost })
      if (term.aborted) {
        return release()
      }

      term.addEventListener('abort', release)
      this.#runner.dispatch({ kind: 'acquired' })
      await this.#listener.onAcquired(term)
    } catch (problem) {
      // If the term is over, we have withdrawn the request ourselves.
      if (!term.aborted) {
        this.retryLater()
        this.#listener.onFailure(problem)
      }
    }
  }

  #watchLifecycle(): void {
    const suspend = () => this.#runner.dispatch({ kind: 'suspend' })
    const resume = () => this.#runner.dispatch({ kind: 'start' })

    // A page that is being unloaded rather than cached keeps the lock, so that its final commits
    // succeed.
    const onPageHide = ({ persisted }: PageTransitionEvent) => {
      if (persisted) {
        suspend()
      }
    }

    if (typeof document !== 'undefined') {
      const untilClosed = { signal: this.#closing.signal }
      document.addEventListener('freeze', suspend, untilClosed)
      document.addEventListener('resume', resume, untilClosed)
      globalThis.addEventListener?.('pagehide', onPageHide, untilClosed)
      globalThis.addEventListener?.('pageshow', resume, untilClosed)
    }
  }
}

/** A BroadcastChannel does not reach other processes, so Node uses the storage's signals. */
function openSignal(host: TabLockHost, name: string, onSignal: () => void): ProcessSignal {
  const { self, storage } = host
  if (storage.processes !== undefined) {
    return storage.processes.openSignal(`${self.network} ${name}`, onSignal)
  }

  const channel = openTabChannel(`waypost lock ${self.network} ${self.id} ${name}`)
  channel?.addEventListener('message', onSignal)

  // Node also has such channels, and there they must not keep the process alive.
  const nodeChannel = channel as { unref?(): void } | undefined
  nodeChannel?.unref?.()

  return { send: () => channel?.postMessage(null), close: () => channel?.close() }
}
