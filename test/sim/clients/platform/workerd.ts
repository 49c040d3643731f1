// The edge in the simulation: a Worker and the real Durable Object classes,
// on an imitation of workerd. An object hibernates as on the platform: its instance is discarded,
// and only its sockets, their attachments, its storage and its alarm remain.

import { KEEP_ALIVE_PONG } from '../../../../protocol/core/wire/frame-registry.ts'
import { TEST_SECRET } from '../../../support/clients/passes.ts'
import type { FakeRequest, FakeResponse } from './http.ts'
import { copyValue, ObjectStorage } from './object-storage.ts'
import { type ModuleVariables, Realm, type Stage } from './realm.ts'

/** The platform evicts an object that has had no event for this long. */
const HIBERNATE_AFTER_MS = 10_000

type Instance = Readonly<Record<string, ((...values: unknown[]) => unknown) | undefined>>
export type ObjectClass = new (ctx: object, env: object) => Instance

/** The parts of the bundled product that make up the edge. */
export interface EdgeCode {
  readonly modules: ModuleVariables
  readonly worker: {
    fetch(request: FakeRequest, env: object, context: object): Promise<FakeResponse>
  }
  /** Keyed by binding name. */
  readonly objects: Readonly<Record<string, ObjectClass>>
}

interface ClientEnd {
  message(data: string | ArrayBuffer): void
  close(code: number, reason: string): void
}

/** The edge's end of a WebSocket. */
export class ServerSocket {
  static readonly OPEN = 1
  static readonly READY_STATE_OPEN = 1
  static readonly CLOSING = 2
  readonly bufferedAmount = 0
  object: DurableObjectHost | undefined
  /** partyserver gives its sockets a property named `tags`. */
  acceptedTags: readonly string[] = []
  pingedAtMs: number | undefined
  #attachment: unknown = null
  #client: ClientEnd | undefined
  /** Messages sent before the upgrade response. */
  readonly #early: ((client: ClientEnd) => void)[] = []
  #isClosed = false

  get readyState(): number {
    return this.#isClosed ? ServerSocket.CLOSING : ServerSocket.OPEN
  }

  /** A room accepts the client's end of its own socket only to discard it. */
  accept(): void {
    this.object?.sockets.delete(this)
  }

  send(data: string | Uint8Array): void {
    if (this.#isClosed) {
      throw new TypeError("Can't call WebSocket send() after close()")
    }

    const message = typeof data === 'string' ? data : data.slice().buffer
    if (this.#client === undefined) {
      this.#early.push((client) => client.message(message))
    } else {
      this.#client.message(message)
    }
  }

  close(code = 1005, reason = ''): void {
    if (this.#isClosed) {
      return
    }

    this.#isClosed = true

    if (this.#client === undefined) {
      this.#early.push((client) => client.close(code, reason))
    } else {
      this.#client.close(code, reason)
    }
  }

  serializeAttachment(value: unknown): void {
    this.#attachment = copyValue(value)
  }

  deserializeAttachment(): unknown {
    return copyValue(this.#attachment)
  }

  attach(client: ClientEnd): void {
    this.#client = client
    for (const send of this.#early.splice(0)) {
      send(client)
    }
  }

  /** The platform answers pings without waking the object. */
  pinged(): void {
    if (this.#isClosed) {
      return
    }

    this.pingedAtMs = this.object?.nowMs
    this.send(KEEP_ALIVE_PONG)
  }

  received(message: string | ArrayBufferLike): void {
    if (this.object?.sockets.has(this)) {
      this.object.call('webSocketMessage', this, message)
    }
  }

  closedByClient(code: number, reason: string): void {
    this.#ended(code, reason, true)
  }

  broke(): void {
    this.#isClosed = true
    this.#ended(1006, '', false)
  }

  #ended(code: number, reason: string, wasClean: boolean): void {
    if (this.object?.sockets.delete(this)) {
      this.object.call('webSocketClose', this, code, reason, wasClean)
    }
  }
}

/**
 * Both ends are the same object here, because the product does nothing with the client's end except
 * return it in the response.
 */
export class FakeWebSocketPair {
  readonly 0 = new ServerSocket()
  readonly 1 = this[0]
}

class DurableObjectHost {
  readonly sockets = new Set<ServerSocket>()
  readonly storage = new ObjectStorage(() => this.#edge.beforeWrite?.())
  /** Calls, socket upgrades and alarms. */
  requests = 0
  socketMessages = 0
  readonly #edge: Edge
  readonly #name: string
  readonly #class: ObjectClass
  /** While this is set, the object is in `blockConcurrencyWhile` and receives no events. */
  #blocked: Promise<unknown> | undefined
  #instance: Instance | undefined
  #activeAtMs = 0
  #alarmAtMs: number | null = null

  constructor(edge: Edge, name: string, objectClass: ObjectClass) {
    this.#edge = edge
    this.#name = name
    this.#class = objectClass
  }

  get nowMs(): number {
    return this.#edge.stage.world.nowMs
  }

  call(method: string, ...values: unknown[]): unknown {
    if (this.nowMs - this.#activeAtMs >= HIBERNATE_AFTER_MS) {
      this.hibernate()
    }

    this.#activeAtMs = this.nowMs
    this.#instance ??= new this.#class(this.#context(), this.#edge.env)

    if (this.#blocked !== undefined) {
      return this.#blocked.then(() => this.call(method, ...values))
    }

    if (method === 'webSocketMessage') {
      this.socketMessages++
    } else if (method !== 'webSocketClose') {
      this.requests++
    }

    return this.#instance[method]?.(...values)
  }

  /**
   * A pending timer keeps an object awake. In the simulation it keeps all objects awake, because
   * they share one realm.
   */
  hibernate(): void {
    if (this.#instance === undefined || this.#edge.realm.timers.size > 0) {
      return
    }

    this.#instance = undefined

    if (this.sockets.size === 0) {
      this.#edge.emptyHibernationsAtMs.push(this.#activeAtMs + HIBERNATE_AFTER_MS)
    }

    this.#edge.stage.count('hibernations')
    this.#edge.stage.log?.('edge', `  ${this.#name.slice(0, 40)} has hibernated`)
  }

  crash(): void {
    this.#instance = undefined
    this.sockets.clear()
  }

  #context(): object {
    const { storage } = this
    return {
      id: { name: this.#name, objectClass: this.#class, toString: () => '000000' },
      storage: {
        kv: storage.kv,
        sql: storage.sql,
        get: async (key: string) => storage.kv.get(key),
        transactionSync: (work: () => unknown) => storage.transactionSync(work),
        sync: async () => {},
        deleteAll: async () => storage.deleteAll(),
        deleteAlarm: async () => {
          this.#alarmAtMs = null
        },
        getAlarm: async () => this.#alarmAtMs,
        setAlarm: (atMs: number) => Promise.resolve(this.#setAlarm(atMs)),
      },
      acceptWebSocket: (socket: ServerSocket, tags: readonly string[] = []) => {
        socket.object = this
        socket.acceptedTags = tags
        this.sockets.add(socket)
      },
      getWebSockets: (tag?: string) =>
        [...this.sockets].filter(
          (socket) => tag === undefined || socket.acceptedTags.includes(tag),
        ),
      getTags: (socket: ServerSocket) => socket.acceptedTags,
      setWebSocketAutoResponse: () => {},
      getWebSocketAutoResponseTimestamp: ({ pingedAtMs }: ServerSocket) =>
        pingedAtMs ? new Date(pingedAtMs) : null,
      blockConcurrencyWhile: (work: () => Promise<unknown>) => {
        this.#blocked = work().finally(() => {
          this.#blocked = undefined
        })
        return this.#blocked
      },
      abort: (reason: string) => this.#edge.stage.violation('object aborted', reason),
      waitUntil: () => {},
    }
  }

  #setAlarm(atMs: number): void {
    this.#edge.beforeWrite?.()
    this.#alarmAtMs = atMs
    this.#edge.stage.world.at(atMs, () =>
      this.#edge.realm.run(() => {
        if (this.#alarmAtMs !== atMs) {
          return
        }

        this.#alarmAtMs = null
        this.call('alarm')
      }),
    )
  }
}

export class Edge {
  /** When objects hibernated without a socket whose attachment could have kept their state. */
  readonly emptyHibernationsAtMs: number[] = []
  readonly stage: Stage
  readonly env: Record<string, unknown> = {
    PASS_SECRET: TEST_SECRET,
    PROOF_OF_WORK_BITS: 0,
    REPORT_EVERY_MS: 0,
    ICE_SERVERS: '[]',
  }
  readonly connections = new Set<{ break(noticedBy: { page: boolean; edge: boolean }): void }>()
  realm: Realm
  /** Until this time, new connections fail immediately. */
  downUntilMs = 0
  /** Called before an object writes a row or sets its alarm. It can refuse that by throwing. */
  beforeWrite: (() => void) | undefined
  /** The number of requests to the Worker. */
  requests = 0
  readonly #code: EdgeCode
  /** Keyed by binding and name. */
  readonly objects = new Map<string, DurableObjectHost>()
  #starts = 0

  constructor(stage: Stage, code: EdgeCode) {
    this.stage = stage
    this.#code = code
    this.realm = this.#start()

    for (const [binding, objectClass] of Object.entries(code.objects)) {
      this.env[binding] = {
        getByName: (name: string) => this.#stub(binding, name, objectClass),
        idFromName: () => ({
          equals: (id: { objectClass: ObjectClass }) => id.objectClass === objectClass,
        }),
      }
    }
  }

  answer(request: FakeRequest): Promise<FakeResponse> {
    this.requests++
    return this.#code.worker.fetch(request, this.env, { waitUntil() {} })
  }

  /** Adds up a meter over all objects, or over those of one binding such as 'MAILBOXES'. */
  total(meter: 'requests' | 'socketMessages' | 'rowsWritten' | 'bytes', binding = ''): number {
    let total = 0
    for (const [key, object] of this.objects) {
      if (key.startsWith(binding)) {
        total +=
          meter === 'bytes' || meter === 'rowsWritten' ? object.storage[meter] : object[meter]
      }
    }

    return total
  }

  hibernate(): void {
    for (const object of this.objects.values()) {
      object.hibernate()
    }
  }

  /** Kills the process. Its connections are reset, and only the storage of objects survives. */
  restart(downMs: number): void {
    this.downUntilMs = Math.max(this.downUntilMs, this.stage.world.nowMs + downMs)
    this.realm.isDead = true

    for (const connection of [...this.connections]) {
      connection.break({ page: true, edge: false })
    }

    for (const object of this.objects.values()) {
      object.crash()
    }

    this.realm = this.#start()
  }

  #start(): Realm {
    this.stage.modules.resetEdge()
    return new Realm(`edge ${++this.#starts}`, this.stage)
  }

  #stub(binding: string, name: string, objectClass: ObjectClass): object {
    const key = `${binding} ${name}`
    const object = this.objects.get(key) ?? new DurableObjectHost(this, name, objectClass)
    this.objects.set(key, object)

    const methodOf =
      (method: string) =>
      async (...values: unknown[]) =>
        method === 'fetch'
          ? object.call(method, ...values)
          : copyValue(await object.call(method, ...values.map(copyValue)))

    return new Proxy(
      {},
      { get: (_, method: string) => (method === 'then' ? undefined : methodOf(method)) },
    )
  }
}
