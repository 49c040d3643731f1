// Owns one *handle*, such as a room or a document, for a mounted component. It opens the handle,
// retries after temporary failures, and closes it in the end. use-handle.ts renders its state.
//
// A handle is opened on a *parent*, such as the client for a room, which may still be a promise.
// Its `HandleKind` supplies the functions that open it.

import type { CallOptions, Handle } from '../core/index.ts'
import { closeSoon, openOrRetryAfterCloses } from './deferred-close.ts'
import type { HandleKind } from './handle-kind.ts'
import { type HandleRequest, withLatestCallbacks } from './handle-request.ts'
import { keepTrying } from './keep-trying.ts'
import type { HookError } from './types.ts'

export interface OpenState<Opened> {
  readonly phase: 'opening' | 'open' | 'failed'
  /** Set in the phase `open`. */
  readonly handle?: Opened
  /** Why the handle has failed for good or, while it is opening, why the last attempt has. */
  readonly error?: HookError | undefined
  /** The promise from `open`, for hooks that hand it to the component (`reportsAttempts`). */
  readonly currentAttempt?: Promise<Opened> | undefined
}

export const STARTING: OpenState<never> = { phase: 'opening' }

export class HandleOwner<
  Parent,
  Name,
  Options extends CallOptions,
  Opened extends Pick<Handle, 'close'>,
> {
  readonly #kind: HandleKind<Parent, Name, Options, Opened, unknown>
  readonly #request: HandleRequest<Parent, Name, Options>
  readonly #onChange: (state: OpenState<Opened>) => void
  readonly #cancellation = new AbortController()
  readonly #handlePromise: Promise<Opened>
  #state: OpenState<Opened> = STARTING
  #isDisposed = false

  constructor(
    kind: HandleKind<Parent, Name, Options, Opened, unknown>,
    request: HandleRequest<Parent, Name, Options>,
    onChange: (state: OpenState<Opened>) => void,
  ) {
    this.#kind = kind
    this.#request = request
    this.#onChange = onChange

    this.#handlePromise = this.#openWithRetries()
    this.#handlePromise.then(
      (handle) => this.#update({ phase: 'open', handle, error: undefined }),
      (error) => this.#update({ phase: 'failed', error }),
    )
  }

  dispose(): void {
    this.#isDisposed = true

    // Aborting would close an open room at once, whereas `closeSoon` lets the next component take
    // it over.
    if (this.#state.phase !== 'open') {
      this.#cancellation.abort()
    }

    closeSoon(this.#handlePromise)
  }

  async #openWithRetries(): Promise<Opened> {
    const request = this.#request
    const signals = [this.#cancellation.signal, request.latestOptions?.signal]
    const signal = AbortSignal.any(signals.filter((each) => each !== undefined))

    // In StrictMode, React mounts a new component, unmounts it at once, and mounts it again. This
    // `await` always yields, so the first mount has been aborted before it can open anything.
    const open = await this.#chooseOpenFunction()

    const attempt = () => {
      const currentAttempt = open({ ...withLatestCallbacks(request), signal } as Options)
      if (this.#kind.reportsAttempts) {
        this.#update({ currentAttempt })
      }

      return currentAttempt
    }

    // An unmounted component's handle may still be closing, and be in the way. If the attempt fails
    // then, this waits for the close and tries once more before it counts as a failure.
    const attemptDespiteCloses = () => openOrRetryAfterCloses(attempt)

    const onTemporaryFailure = async (error: HookError) => {
      // `openEarly` also fails if the parent's promise has rejected, and no retry can help then.
      // Awaiting that promise throws its error, which ends `keepTrying`.
      await request.parent
      this.#update({ error, currentAttempt: undefined })
    }

    return keepTrying(attemptDespiteCloses, signal, onTemporaryFailure)
  }

  /** Waits for the parent, unless this kind of handle can be opened on the promise of one. */
  async #chooseOpenFunction(): Promise<(options: Options) => Promise<Opened>> {
    const { open, openEarly } = this.#kind
    const { parent, name } = this.#request
    if (openEarly !== undefined && parent instanceof Promise) {
      return (options) => openEarly(parent, name, options)
    }

    const resolvedParent = await parent
    return (options) => open(resolvedParent, name, options)
  }

  #update(changes: Partial<OpenState<Opened>>): void {
    if (!this.#isDisposed) {
      this.#state = { ...this.#state, ...changes }
      this.#onChange(this.#state)
    }
  }
}
