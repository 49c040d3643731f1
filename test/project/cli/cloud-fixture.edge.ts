// A Worker and an object whose costs are known, for the tests of the production-like mode.

import { DurableObject } from 'cloudflare:workers'
import { postJson } from '../../../durable-objects/core/post-json.ts'
import { WEBHOOK_TIMEOUT_MS } from '../../../protocol/features/monitoring/alerts.ts'

interface Env {
  readonly NOTES: DurableObjectNamespace<Notes>
  readonly WORD: string
}

export class Notes extends DurableObject<Env> {
  #messages = 0
  #repeatsLeft = 0
  #webhookUrl: string | undefined

  override fetch(): Response {
    const { 0: client, 1: server } = new WebSocketPair()
    this.ctx.acceptWebSocket(server)
    this.ctx.setWebSocketAutoResponse(new WebSocketRequestResponsePair('ping', 'pong'))

    return new Response(null, {
      status: 101,
      webSocket: client,
      headers: { 'Sec-WebSocket-Protocol': 'a-protocol' },
    })
  }

  override webSocketMessage(socket: WebSocket): void {
    socket.send(`${this.env.WORD} ${++this.#messages}`)
  }

  override async alarm(): Promise<void> {
    this.ctx.storage.kv.put('reminded', true)

    if (this.#repeatsLeft > 0) {
      this.#repeatsLeft--
      await this.ctx.storage.setAlarm(Date.now())
    }

    if (this.#webhookUrl !== undefined) {
      await postJson(this.#webhookUrl, {}, WEBHOOK_TIMEOUT_MS)
      this.ctx.storage.kv.put('late', true)
    }
  }

  write(): number {
    this.ctx.storage.sql.exec('CREATE TABLE IF NOT EXISTS notes (text)')
    this.ctx.storage.sql.exec('INSERT INTO notes VALUES (1), (2), (zeroblob(100000))')
    return this.read()
  }

  read(): number {
    return this.ctx.storage.sql.exec('SELECT rowid FROM notes').toArray().length
  }

  remind(): Promise<void> {
    return this.ctx.storage.setAlarm(Date.now() + 3_600_000)
  }

  /** Sets an alarm that is due at once, and that writes only if the webhook answers in time. */
  notify(webhookUrl: string): Promise<void> {
    this.#webhookUrl = webhookUrl
    return this.ctx.storage.setAlarm(Date.now())
  }

  /** Sets 200 alarms in a row, each of which is due at once. */
  nag(): Promise<void> {
    this.#repeatsLeft = 199
    return this.ctx.storage.setAlarm(Date.now())
  }

  linger(): void {
    setTimeout(() => {}, 600_000)
  }

  /** Blocks workerd for a moment, as a busy machine would. The timers that expire fire together. */
  stallAt(atMs: number): void {
    setTimeout(() => {
      for (let step = 0; step < 3_000_000; step++) {
        Math.random()
      }
    }, atMs - Date.now())
  }

  writeAt(atMs: number): void {
    setTimeout(() => this.ctx.storage.kv.put('late', true), atMs - Date.now())
  }

  /** Returns false if there was no such write. */
  takeWrite(): boolean {
    return this.ctx.storage.kv.delete('late')
  }

  hello(): void {}

  storeBlob(bytes: number): void {
    this.ctx.storage.sql.exec('CREATE TABLE IF NOT EXISTS notes (text)')
    this.ctx.storage.sql.exec('INSERT INTO notes VALUES (?)', new Uint8Array(bytes))
  }

  storeView(bytes: number): void {
    this.ctx.storage.kv.put('note', { start: new Uint8Array(bytes).subarray(0, 1) })
  }

  /** Lets this object and another call each other, `count` times in all. */
  async bounce(count: number, otherName: string): Promise<void> {
    if (count > 1) {
      await this.env.NOTES.getByName(otherName).bounce(count - 1, this.ctx.id.name ?? '')
    }
  }

  /** Calls another object in a loop. Nothing is nested, but that object always calls back. */
  async converse(rounds: number, reusesStub: boolean): Promise<void> {
    const first = this.env.NOTES.getByName('other')

    for (let round = 0; round < rounds; round++) {
      await (reusesStub ? first : this.env.NOTES.getByName('other')).bounce(2, 'notes')
    }
  }

  async forward(): Promise<void> {
    await this.env.NOTES.getByName('other').hello()
    this.ctx.waitUntil(this.env.NOTES.getByName('background').hello())
  }
}

/** Operations that Cloudflare limits. `/blob?5` runs the first one with the amount 5. */
const LIMITED: Readonly<Record<string, (amount: number, env: Env) => Promise<unknown>>> = {
  blob: (bytes, env) => env.NOTES.getByName('notes').storeBlob(bytes),
  view: (bytes, env) => env.NOTES.getByName('notes').storeView(bytes),
  nested: (count, env) => env.NOTES.getByName('notes').bounce(count, 'other'),
  'new-stubs': (rounds, env) => env.NOTES.getByName('notes').converse(rounds, false),
  'one-stub': (rounds, env) => env.NOTES.getByName('notes').converse(rounds, true),

  async subrequests(count) {
    const url = 'https://example.com/'
    const named = await caches.open('named')

    for (let made = 0; made < count - 2; made++) {
      await named.match(url)
    }

    await caches.default.match(url)
    await fetch('data:,')
  },

  async pbkdf2(iterations) {
    const salt = new Uint8Array(16)
    const key = await crypto.subtle.importKey('raw', salt, 'PBKDF2', false, ['deriveBits'])
    await crypto.subtle.deriveBits({ name: 'PBKDF2', hash: 'SHA-256', salt, iterations }, key, 256)
  },
}

let requests = 0

async function answer(request: Request, env: Env, route: string): Promise<unknown> {
  const limited = LIMITED[route]
  if (limited !== undefined) {
    await limited(Number(new URL(request.url).search.slice(1)), env)
    return 'done'
  }

  const notes = env.NOTES.getByName('notes')
  if (route === 'address') {
    return (await fetch('http://127.0.0.2/')).text()
  }

  if (route === 'count') {
    return ++requests
  }

  if (route === 'who') {
    return `${request.headers.get('CF-Connecting-IP')} ${request.cf?.country}`
  }

  if (route === 'write-later') {
    const atMs = Date.now() + 30_000
    await env.NOTES.getByName('other').stallAt(atMs)
    return notes.writeAt(atMs)
  }

  if (route === 'notify') {
    return notes.notify(new URL(request.url).search.slice(1))
  }

  if (route !== 'chain') {
    return notes[route as 'write' | 'read' | 'remind' | 'nag' | 'linger' | 'takeWrite']()
  }

  await Promise.all([notes.hello(), notes.hello()])
  return notes.forward()
}

export default {
  async fetch(request: Request, env: Env): Promise<Response> {
    const route = new URL(request.url).pathname.slice(1)
    if (route === 'socket') {
      return env.NOTES.getByName('notes').fetch(request)
    }

    return new Response(`${await answer(request, env, route).catch(String)}`)
  },
}
