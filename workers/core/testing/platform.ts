// The simulated Cloudflare of `waypost/test`. It runs in workerd, passes
// each request to the unchanged edge, and meters its work. A test in Node calls the other public
// methods through requests to CONTROL_PATH. `Controls` and `Housekeeping` document them.
//
// There are two clocks. `system.now()` is the real time. `Date.now()` is the test's clock, which
// runs `clock.aheadMs` ahead of it.

import unsafe from 'workerd:unsafe'
import {
  CONTROL_PATH,
  type Controls,
  type Housekeeping,
  type PlatformOptions,
  type RequestRecord,
  TICK_MS,
} from '../../../protocol/core/testing/controls.ts'
import { FREE_PLAN, type Meters, type Usage } from '../../../protocol/core/testing/ledger.ts'
import {
  callsInProgress,
  count,
  installAttributionPatches,
  invocations,
  isOfClass,
  ledger,
  newInvocation,
  type ObjectRecord,
  objects,
} from './accounting.ts'
import { clock, system } from './clock.ts'
import {
  createSeededRandom,
  type DeployChanges,
  Deployments,
  type EdgeModule,
} from './deployments.ts'
import { limitGlobals } from './limits.ts'
import { getDeepestStack, type Namespaces } from './object-calls.ts'
import { assumePingsAt, type ObjectClass, ObjectHost } from './object-host.ts'

/**
 * The idle time after which Cloudflare hibernates an object. workerd also hibernates idle objects,
 * but it does not notice when a test moves the clock.
 */
const HIBERNATE_AFTER_MS = 10_000
/**
 * How long we wait for calls to finish. One that takes longer is blocked on something, or belongs
 * to a cancelled request.
 */
const CALLS_TIMEOUT_MS = 2_000
const RECORDED_REQUESTS_MAX = 1_000

export class Platform implements Controls, Housekeeping {
  readonly #options: PlatformOptions
  readonly #namespaces: Namespaces
  readonly #deployments: Deployments
  readonly #random: () => number
  #requests: RequestRecord[] = []

  /** Each call of `load` evaluates the edge's bundle again. */
  constructor(load: () => EdgeModule, env: object, options: PlatformOptions) {
    this.#options = options
    this.#namespaces = env as Namespaces
    this.#deployments = new Deployments(load, env, options)
    this.#random = createSeededRandom(options.seed)
    ledger.setLimits(options.plan === 'free' ? FREE_PLAN : {})

    installAttributionPatches()
    limitGlobals(options.plan)
  }

  /** Returns the class that workerd runs for a binding. */
  objectClass(binding: string): unknown {
    const className = this.#options.classes[binding] ?? ''
    const currentCode = () => {
      const { module, env } = this.#deployments.chooseObjectIsolate()
      const Class = module[className] as ObjectClass

      return { className, binding, Class, env, version: this.#deployments.version }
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
      // workerd drops a connection whose body is unread, and the refusal could be lost with it.
      await request.body?.pipeTo(new WritableStream())
      return new Response(refusal, { status: 429 })
    }

    const { method } = request
    const invocation = newInvocation(`${method} ${path.split('/', 3).join('/')}`)
    count('workerRequests', invocation.label)

    const { module, env } = this.#deployments.chooseWorkerIsolate()
    const response = await invocations.run(invocation, () =>
      module.default.fetch(request, env, context),
    )

    const { longestChain: chain, allCalls: calls } = invocation
    this.#requests.push({ method, path, status: response.status, chain, calls })
    if (this.#requests.length > RECORDED_REQUESTS_MAX) {
      this.#requests.shift()
    }

    return response
  }

  /** With `assumePings`, clients count as having kept pinging during the time that is skipped. */
  async advance(ms: number, { assumePings = true } = {}): Promise<void> {
    await waitForCallsOrAbandon()

    // The clock stops at each alarm and timer on the way, so that they run in order.
    const targetAheadMs = clock.aheadMs + ms
    do {
      // Real time keeps passing while we work, so the target moves with it.
      const targetMs = system.now() + targetAheadMs
      const alarmTimesMs = Array.from(objects.values(), ({ alarmDueAtMs }) => alarmDueAtMs)
      const nextDueMs = Math.min(clock.nextTimerAtMs(), ...alarmTimesMs)

      // An alarm may be due already. `#catchUp` runs it only if the clock is ahead, and workerd
      // cannot run it while this loop is busy, so even the first stop lies in the future.
      const nextStopMs = Math.min(targetMs, Math.max(nextDueMs, system.now() + 1))

      if (assumePings) {
        assumePingsAt(nextStopMs)
      }

      await clock.jumpTo(nextStopMs)
      await this.#catchUp()
      await waitForCallsOrAbandon()
    } while (clock.aheadMs < targetAheadMs)
  }

  async meters(): Promise<Meters> {
    await settleAwakeTime()
    return ledger.meters()
  }

  async resetMeters(): Promise<void> {
    await settleAwakeTime()
    ledger.reset()
    this.#requests = []
  }

  async requests(): Promise<readonly RequestRecord[]> {
    await waitForCallsOrAbandon()
    return this.#requests
  }

  async deepestCall(): Promise<readonly string[]> {
    await waitForCallsOrAbandon()
    return getDeepestStack()
  }

  /** Hibernates the idle objects of a class, or of all classes, and returns their number. */
  async evict(className?: string): Promise<number> {
    await waitForCallsOrAbandon()
    return this.#hibernate((object) => className === undefined || isOfClass(object, className))
  }

  async replaceIsolates(): Promise<void> {
    this.#deployments.replaceWorkerIsolates()
  }

  async deploy(changes: DeployChanges = {}): Promise<void> {
    await waitForCallsOrAbandon()
    this.#deployments.deploy(changes)
    await this.#catchUp()
  }

  async setLimits(limits: Partial<Usage>): Promise<void> {
    ledger.setLimits(limits)
  }

  /** Runs what is due, and sometimes evicts a random object. Returns 1 if it did, or else 0. */
  async tick(): Promise<number> {
    await this.#catchUp()

    const evictionChance = (this.#options.evictionsPerSecond * TICK_MS) / 1_000
    if (this.#random() >= evictionChance) {
      return 0
    }

    const idle = [...objects.values()].filter(isIdle)
    const chosen = idle[Math.floor(this.#random() * idle.length)]
    return this.#hibernate((object) => object === chosen)
  }

  /** Bills a client's message if it is a ping, which the runtime answers in the object's place. */
  async countPing(objectId: string, text: string): Promise<void> {
    const object = objects.get(objectId)
    if (object?.pingText === text) {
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

  /**
   * Performs everything that is due according to the test's clock: hibernation, code updates and
   * alarms.
   */
  async #catchUp(): Promise<void> {
    // After a deploy, an idle object gets the new code by hibernating. A busy one keeps running the
    // old code until that version is due for a reset, which the loop below performs.
    await this.#hibernate((object) => {
      const hasIdledLongEnough = object.idleSinceMs + HIBERNATE_AFTER_MS <= Date.now()
      const isOutdated = object.deploymentVersion !== this.#deployments.version
      return hasIdledLongEnough || isOutdated
    })

    for (const object of objects.values()) {
      const version = object.deploymentVersion
      if (version !== undefined && this.#deployments.isDueForReset(version)) {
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
  return object.isRunning && !object.isBusy && !isCalled
}

/** Brings the ledger up to date with the time for which busy objects have been awake. */
async function settleAwakeTime(): Promise<void> {
  await waitForCallsOrAbandon()

  for (const object of objects.values()) {
    object.billAwakeTime()
  }
}

/**
 * Waits for the object calls that are in progress, and abandons those that outlast the timeout.
 * That is no error: when workerd cancels a request, its calls never finish.
 */
async function waitForCallsOrAbandon(): Promise<void> {
  const deadlineMs = system.now() + CALLS_TIMEOUT_MS
  while (callsInProgress.size > 0 && system.now() < deadlineMs) {
    await system.sleep(2)
  }

  callsInProgress.clear()
}
