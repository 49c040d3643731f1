// The deployments of the simulated Cloudflare (platform.ts), and the isolates that run the current
// one.
//
// We get the edge's bundle as a function, and each call evaluates all of its modules again. Each
// such evaluation is called an isolate here. It has its own module state, but shares one V8 heap
// and one clock with the others. A deploy simply starts new isolates with different settings.

import type { Controls, PlatformOptions } from '../../../protocol/core/testing/controls.ts'
import { checkVariables } from './limits.ts'
import { meteredNamespaces, type Namespaces } from './object-calls.ts'

/** How long Cloudflare lets a busy object run its old code after a deferred update. */
const UPDATE_DELAY_MS = 300_000

export type EdgeModule = Readonly<Record<string, unknown>> & {
  readonly default: {
    fetch(request: Request, env: object, context: ExecutionContext): Promise<Response>
  }
}

export type DeployChanges = NonNullable<Parameters<Controls['deploy']>[0]>

interface Isolate {
  readonly module: EdgeModule
  readonly env: object
  requests: number
}

export class Deployments {
  readonly #load: () => EdgeModule
  readonly #options: PlatformOptions
  readonly #namespaces: Namespaces
  readonly #assets: unknown
  readonly #random: () => number
  #vars: Map<string, string | number>
  #version = 0
  /** For each earlier version, the time at which objects that still run it are reset. */
  readonly #resetAtMs = new Map<number, number>()
  #workerIsolates: (Isolate | undefined)[] = []
  #objectIsolate: Isolate | undefined

  constructor(load: () => EdgeModule, env: object, options: PlatformOptions) {
    this.#load = load
    this.#options = options
    this.#namespaces = env as Namespaces
    this.#assets = 'ASSETS' in env ? env.ASSETS : undefined
    this.#random = createSeededRandom(options.seed)
    this.#vars = new Map(Object.entries(env).filter(([, value]) => typeof value === 'string'))

    checkVariables(this.#vars, options.plan)
  }

  /** The version of the current deployment. */
  get version(): number {
    return this.#version
  }

  /** Returns the isolate in which a Durable Object starts or wakes. */
  chooseObjectIsolate(): Isolate {
    if (this.#options.isolatePerWake) {
      return this.#newIsolate()
    }

    this.#objectIsolate ??= this.#newIsolate()
    return this.#objectIsolate
  }

  /** Picks a random isolate for a request. One that has served enough requests is then replaced. */
  chooseWorkerIsolate(): Isolate {
    const slot = Math.floor(this.#random() * this.#options.isolates)
    const isolate = this.#workerIsolates[slot] ?? this.#newIsolate()
    isolate.requests++

    const isUsedUp = isolate.requests >= this.#options.requestsPerIsolate
    this.#workerIsolates[slot] = isUsedUp ? undefined : isolate

    return isolate
  }

  replaceWorkerIsolates(): void {
    this.#workerIsolates = []
  }

  /**
   * Starts a new version. Unless it is `deferred`, all earlier ones are due for a reset at once.
   */
  deploy({ vars = {}, deferred }: DeployChanges): void {
    const changed = new Map(this.#vars)
    for (const [name, value] of Object.entries(vars)) {
      if (value === null) {
        changed.delete(name)
      } else {
        changed.set(name, value)
      }
    }

    checkVariables(changed, this.#options.plan)

    this.#resetAtMs.set(this.#version, Date.now() + UPDATE_DELAY_MS)
    if (!deferred) {
      for (const version of this.#resetAtMs.keys()) {
        this.#resetAtMs.set(version, Date.now())
      }
    }

    this.#version++
    this.#vars = changed
    this.#workerIsolates = []
    this.#objectIsolate = undefined
  }

  /** True if an object that runs this version must be reset now, even if it is busy. */
  isDueForReset(version: number): boolean {
    const resetAtMs = this.#resetAtMs.get(version)
    return resetAtMs !== undefined && resetAtMs <= Date.now()
  }

  #newIsolate(): Isolate {
    const vars = Object.fromEntries(Array.from(this.#vars, ([name, value]) => [name, `${value}`]))
    return {
      module: this.#load(),
      env: { ...vars, ASSETS: this.#assets, ...meteredNamespaces(this.#namespaces, this.#options) },
      requests: 0,
    }
  }
}

/**
 * Returns a generator of numbers in [0, 1). It is a linear congruential generator with the
 * constants of Numerical Recipes.
 */
export function createSeededRandom(seed: number): () => number {
  let state = Math.imul(seed, 0x9e3779b9)
  return () => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0
    return state / 2 ** 32
  }
}
