// The simulated Cloudflare of `waypost/test` and `waypost dev --cloud`. It runs in workerd and
// wraps the unchanged edge.
//
// cli/miniflare-edge.ts passes in the edge's bundle as a function, and each call of that function
// evaluates all of its modules again. Each such evaluation is called an "isolate" here. It has its
// own module state, but shares one V8 heap, one clock and one ledger with the other isolates. We
// can therefore create any number of isolates. A deploy simply starts a new set of isolates with
// different settings, while workerd keeps the objects' sockets open. Objects are evicted by workerd
// itself. Node controls all of this through requests to CONTROL_PATH.

import unsafe from 'workerd:unsafe'
import {
  CONTROL_PATH,
  type Controls,
  type Housekeeping,
  type PlatformOptions,
  type RequestRecord,
  TICK_MS,
} from '../../protocol/testing/controls.ts'
import { FREE_PLAN, type Meters, type Usage } from '../../protocol/testing/ledger.ts'
import { count, invocations, ledger, newInvocation, type ObjectRecord } from './accounting.ts'
import { clock, system } from './clock.ts'
import { checkVariables, limitGlobals } from './limits.ts'
import {
  callsInProgress,
  meteredNamespaces,
  type Namespaces,
  type ObjectClass,
  ObjectHost,
  objects,
} from './objects.ts'

/**
 * The idle time after which Cloudflare hibernates an object. workerd also hibernates idle objects,
 * but it does not notice when a test moves the clock.
 */
const HIBERNATE_AFTER_MS = 10_000
/** How long Cloudflare lets a busy object run its old code after a deferred update. */
const UPDATE_DELAY_MS = 300_000
/**
 * How long we wait for calls to finish. One that takes longer is blocked on something, or belongs
 * to a cancelled request.
 */
const CALLS_TIMEOUT_MS = 2_000
const REQUESTS_MAX = 1_000

type EdgeModule = Readonly<Record<string, unknown>> & {
  readonly default: {
    fetch(request: Request, env: object, context: ExecutionContext): Promise<Response>
  }
}

interface Isolate {
  readonly module: EdgeModule
  readonly env: object
  requests: number
}

export class Platform implements Controls, Housekeeping {
  readonly #load: () => EdgeModule
  readonly #options: PlatformOptions
  readonly #namespaces: Namespaces
  readonly #assets: unknown
  #vars: Map<string, string | number>
  #workerIsolates: (Isolate | undefined)[] = []
  #objectIsolate: Isolate | undefined
  /**
   * The time at which each deployment was replaced. The array's length is the current version
   * number.
   */
  readonly #replacedAtMs: number[] = []
  #requests: RequestRecord[] = []
  readonly #randomIsolate: () => number
  readonly #randomEviction: () => number

  constructor(load: () => EdgeModule, env: object, options: PlatformOptions) {
    this.#load = load
    this.#namespaces = env as Namespaces
    this.#assets = 'ASSETS' in env ? env.ASSETS : undefined
    this.#options = options
    this.#vars = new Map(Object.entries(env).filter(([, value]) => typeof value === 'string'))
    this.#randomIsolate = createSeededRandom(options.seed)
    this.#randomEviction = createSeededRandom(options.seed)
    ledger.limits = options.plan === 'free' ? FREE_PLAN : {}

    checkVariables(this.#vars, options.plan)
    limitGlobals(options.plan)
  }

  /** Returns the class that workerd runs for a binding. */
  objectClass(binding: string): unknown {
    const className = this.#options.classes[binding] ?? ''
    const currentCode = () => {
      this.#objectIsolate ??= this.#newIsolate()
      const { module, env } = this.#objectIsolate
      const Class = module[className] as ObjectClass

      return { className, binding, Class, env, version: this.#replacedAtMs.length }
    }

    return class extends ObjectHost {
      constructor(ctx: DurableObjectState) {
        super(ctx, currentCode())
      }
    }
  }

  async fetch(request: Request, context: ExecutionContext): Promise<Response> {
    const { pathname: path } = new URL(request.url)
    if (path === CONTROL_PATH) {
      return this.#control(request)
    }

    const refusal = ledger.findLimitError(Date.now(), 'workerRequests')
    if (refusal !== undefined) {
      return new Response(refusal, { status: 429 })
    }

    const { method } = request
    const invocation = newInvocation(`${method} ${path.split('/', 3).join('/')}`)
    count('workerRequests', invocation.label)

    const { module, env } = this.#chooseIsolate()
    const response = await invocations.run(invocation, () =>
      module.default.fetch(request, env, context),
    )

    const { chain, calls } = invocation
    this.#requests.push({ method, path, status: response.status, chain, calls })
    if (this.#requests.length > REQUESTS_MAX) {
      this.#requests.shift()
    }

    return response
  }

  async advance(ms: number, { assumePings = true } = {}): Promise<void> {
    await waitForCalls()

    // The clock stops at each alarm and timer on the way, so that they run in order.
    const aheadMs = clock.aheadMs + ms
    do {
      const untilMs = system.now() + aheadMs
      const alarms = Array.from(objects.values(), ({ alarmDueAtMs }) => alarmDueAtMs)
      const atMs = Math.min(untilMs, clock.nextTimerAtMs(), ...alarms)

      if (assumePings) {
        clock.assumedPingAtMs = atMs
      }

      await clock.jumpTo(atMs)
      await this.#catchUp()
      await waitForCalls()
    } while (clock.aheadMs < aheadMs)
  }

  async meters(): Promise<Meters> {
    await waitForCalls()

    for (const object of objects.values()) {
      object.billAwakeTime()
    }

    return ledger.meters()
  }

  async resetMeters(): Promise<void> {
    await this.meters()
    ledger.reset()
    this.#requests = []
  }

  async requests(): Promise<readonly RequestRecord[]> {
    await waitForCalls()
    return this.#requests
  }

  async evict(className?: string): Promise<number> {
    await waitForCalls()

    // A service's label is its class, followed by `#` and the name of the service.
    return this.#hibernate(
      ({ label }) => className === undefined || `${label}#`.startsWith(`${className}#`),
    )
  }

  async replaceIsolates(): Promise<void> {
    this.#workerIsolates = []
  }

  async deploy({ vars = {}, deferred }: Parameters<Controls['deploy']>[0] = {}): Promise<void> {
    await waitForCalls()

    const changed = new Map(this.#vars)
    for (const [name, value] of Object.entries(vars)) {
      if (value === null) {
        changed.delete(name)
      } else {
        changed.set(name, value)
      }
    }

    checkVariables(changed, this.#options.plan)

    this.#vars = changed
    this.#replacedAtMs.push(Date.now())

    // Backdating the deployments makes every busy object overdue for its reset.
    if (!deferred) {
      this.#replacedAtMs.fill(Date.now() - UPDATE_DELAY_MS)
    }

    this.#workerIsolates = []
    this.#objectIsolate = undefined
    await this.#catchUp()
  }

  async setLimits(limits: Partial<Usage>): Promise<void> {
    ledger.limits = limits
  }

  async tick(): Promise<number> {
    await this.#catchUp()

    const evictionChance = (this.#options.evictionsPerSecond * TICK_MS) / 1_000
    if (this.#randomEviction() >= evictionChance) {
      return 0
    }

    const idle = [...objects.values()].filter(isIdle)
    const chosen = idle[Math.floor(this.#randomEviction() * idle.length)]
    return this.#hibernate((object) => object === chosen)
  }

  async countPing(socketId: string, text: string): Promise<void> {
    const object = objects.get(socketId)
    if (object?.ping === text) {
      count('pings', object.label)
    }
  }

  /** Runs the method of `Controls` or `Housekeeping` that Node has requested. */
  async #control(request: Request): Promise<Response> {
    const [method, ...args] =
      await request.json<[keyof Controls | keyof Housekeeping, ...unknown[]]>()

    try {
      return Response.json({ result: await Reflect.apply(this[method], this, args) })
    } catch (error) {
      return new Response(String(error), { status: 500 })
    }
  }

  #newIsolate(): Isolate {
    const vars = Object.fromEntries(Array.from(this.#vars, ([name, value]) => [name, `${value}`]))
    return {
      module: this.#load(),
      env: { ...vars, ASSETS: this.#assets, ...meteredNamespaces(this.#namespaces, this.#options) },
      requests: 0,
    }
  }

  /** Picks a random isolate for a request. One that has served enough requests is then replaced. */
  #chooseIsolate(): Isolate {
    const slot = Math.floor(this.#randomIsolate() * this.#options.isolates)
    const isolate = this.#workerIsolates[slot] ?? this.#newIsolate()
    isolate.requests++

    const isUsedUp = isolate.requests >= this.#options.requestsPerIsolate
    this.#workerIsolates[slot] = isUsedUp ? undefined : isolate

    return isolate
  }

  /**
   * Performs everything that is due according to the test's clock: hibernation, code updates and
   * alarms.
   */
  async #catchUp(): Promise<void> {
    await this.#hibernate((object) => {
      const hasIdledLongEnough = object.idleSinceMs + HIBERNATE_AFTER_MS <= Date.now()
      const isOutdated = this.#outdatedSinceMs(object) <= Date.now()
      return hasIdledLongEnough || isOutdated
    })

    for (const object of objects.values()) {
      if (this.#outdatedSinceMs(object) + UPDATE_DELAY_MS <= Date.now()) {
        // This call resets the object, and therefore always fails.
        await this.#getStub(object)
          .reset()
          .catch(() => object.markStopped())
      }

      // Until the clock has jumped, workerd fires alarms on time by itself.
      const isAlarmDue = object.alarmDueAtMs <= Date.now()
      if (clock.aheadMs > 0 && isAlarmDue) {
        await this.#getStub(object).runDueAlarm()
      }
    }
  }

  /** Returns Infinity for an object that is hibernating or runs the current deployment. */
  #outdatedSinceMs({ version }: ObjectRecord): number {
    const replacedAtMs = version === undefined ? undefined : this.#replacedAtMs[version]
    return replacedAtMs ?? Number.POSITIVE_INFINITY
  }

  /** Evicts the chosen objects if they are idle, and returns how many were running. */
  async #hibernate(isChosen: (object: ObjectRecord) => boolean): Promise<number> {
    let evicted = 0
    for (const object of objects.values()) {
      if (!isIdle(object) || !isChosen(object)) {
        continue
      }

      object.markStopped()

      try {
        await unsafe.evict(this.#getStub(object))
        evicted++
      } catch (error) {
        // workerd may have hibernated the object already.
        if (!`${error}`.includes('not currently running')) {
          throw error
        }
      }
    }

    return evicted
  }

  #getStub({ binding, id }: ObjectRecord): DurableObjectStub<ObjectHost> {
    return (this.#namespaces[binding] as Namespaces[string]).get(id)
  }
}

/**
 * An object with a call in flight is not idle. That call could start a timer during the eviction,
 * and the eviction would then wait for the timer.
 */
function isIdle(object: ObjectRecord): boolean {
  const isCalled = [...callsInProgress.values()].some((call) => call.object === object)
  return object.version !== undefined && !object.isBusy && !isCalled
}

/** Waits until no call to an object is in progress. */
async function waitForCalls(): Promise<void> {
  const deadlineMs = system.now() + CALLS_TIMEOUT_MS
  while (callsInProgress.size > 0 && system.now() < deadlineMs) {
    await system.sleep(2)
  }

  callsInProgress.clear()
}

/**
 * Returns a generator of numbers in [0, 1). It is a linear congruential generator with the
 * constants of Numerical Recipes.
 */
function createSeededRandom(seed: number): () => number {
  let state = Math.imul(seed, 0x9e3779b9)
  return () => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0
    return state / 2 ** 32
  }
}
