// Helpers for calls between Durable Objects. `retryOnce` repeats a failed call, and `OrderedCalls`
// also keeps the calls to each object in order.
//
// Cloudflare documents that a stub (the handle through which an object is called) stays broken
// after a failure, and that a call must not be repeated if its error has `overloaded` set
// (developers.cloudflare.com/durable-objects/best-practices/error-handling, 2026-12).

/**
 * Retries a failed call once, because the called object may just have restarted. `call` must create
 * a new stub and be idempotent.
 */
export function retryOnce<Result>(call: () => Promise<Result>): Promise<Result> {
  return call().catch((error) => {
    if (error?.overloaded === true) {
      throw error
    }

    return call()
  })
}

/**
 * Keeps one stub for each object, because calls stay in order only on the same stub. That also
 * stops objects that call each other from nesting ever deeper, which fails at Cloudflare
 * (workers/core/testing/object-calls.ts). A stub is replaced after a failure.
 */
export class OrderedCalls<Key, Stub> {
  readonly #stubs = new Map<Key, Stub>()
  readonly #createStub: (key: Key) => Stub

  constructor(createStub: (key: Key) => Stub) {
    this.#createStub = createStub
  }

  call<Result>(key: Key, use: (stub: Stub) => Promise<Result> | Result): Promise<Result> {
    return retryOnce(async () => {
      const stub = this.#stubs.get(key) ?? this.#createStub(key)
      this.#stubs.set(key, stub)

      try {
        return await use(stub)
      } catch (error) {
        // Another failed call may have replaced the stub already.
        if (this.#stubs.get(key) === stub) {
          this.#stubs.delete(key)
        }

        throw error
      }
    })
  }
}
