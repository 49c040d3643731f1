// Helpers for calls between Durable Objects. `retryOnce` repeats a failed call, `OrderedCalls` also
// keeps the calls to each object in order, and `Shards` uses it for the objects of one server that
// divide their work between them.
//
// Cloudflare documents that a stub (the handle through which an object is called) stays broken
// after a failure, and that a call must not be repeated if its error has `overloaded` set
// (developers.cloudflare.com/durable-objects/best-practices/error-handling, 2026-12).

import {
  COMPAT_BINDING,
  compatObjectName,
  parseCompatObjectName,
} from '../../protocol/core/edge/compat/object-name.ts'
import type { ServiceStub } from '../../protocol/core/edge/service-object.ts'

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
 * (workers/testing/object-calls.ts). A stub is replaced after a failure.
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

export interface ShardBindings {
  readonly [COMPAT_BINDING]: { getByName(name: string): ServiceStub }
}

/**
 * Lets one shard of a `CompatServer` call the others of its network. A shard's object is named
 * after its index.
 */
export class Shards<Shard extends object> {
  /** The index of the calling shard. */
  readonly index: number
  readonly #self: Shard
  readonly #others: OrderedCalls<number, Shard>

  constructor(
    ctx: { readonly id: { readonly name?: string | undefined } },
    env: ShardBindings,
    self: Shard,
  ) {
    const address = parseCompatObjectName(ctx.id.name ?? '')
    this.index = Number(address.name)

    this.#others = new OrderedCalls((index) => {
      const stub = env[COMPAT_BINDING].getByName(compatObjectName({ ...address, name: `${index}` }))
      return new Proxy({} as Shard, {
        get:
          (_, method: string) =>
          (...args: readonly unknown[]) =>
            stub.run(method, args),
      })
    })
    this.#self = self
  }

  /**
   * Calls another shard of the same network by its index. A call to this shard itself runs
   * synchronously.
   */
  call<Result>(
    shardIndex: number,
    use: (shard: Shard) => Promise<Result> | Result,
  ): Promise<Result> | Result {
    if (shardIndex === this.index) {
      return use(this.#self)
    }

    return this.#others.call(shardIndex, use)
  }
}
