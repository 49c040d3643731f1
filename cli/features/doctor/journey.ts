// The doctor's journey uses an edge as an application would, and concentrates on what can differ
// between Cloudflare and a local workerd: hibernation and storage.
//
// Two peers join a room, and others store a mail, a document and a DHT record. All then stay silent
// until the edge's objects can hibernate, which erases their memory. Afterwards the two exchange a
// message. Clients that have no copy read everything back, while the writers are offline.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Examination, Platform } from '../../../client/core/doctor/examination.ts'
import { type CheckState, type Finding, outcomes } from '../../../client/core/doctor/finding.ts'
import { outOfQuota, request } from '../../../client/core/doctor/request.ts'
import { openDht } from '../../../client/dht/index.ts'
import { openPrivateDocument } from '../../../client/features/documents/index.ts'
import { createClient, type ReadyRoom, type ReadyWaypost } from '../../../client/index.ts'
import { type MailStatus, openMail } from '../../../client/mail/index.ts'
import { hasErrorCode, WaypostError } from '../../../protocol/core/base/errors.ts'
import { duration, milliseconds } from '../../../protocol/core/base/format.ts'
import { findAdminToken, isLocal, tokenOption } from '../../admin-api.ts'
import { CommandError, showProgress } from '../../terminal.ts'

/**
 * An object can hibernate after ten idle seconds (December 2026,
 * developers.cloudflare.com/durable-objects/concepts/durable-object-lifecycle/). A room is idle
 * only after its first sweep, which comes within ten seconds of a join.
 */
const SILENCE_MS = 22_000
/** A call that takes longer fails its step. This is not a goal, so it is generous. */
const LIMITS = { timeoutMs: 20_000 }
const DOCUMENT_OPTIONS = { ...LIMITS, listed: false }
const POLL_EVERY_MS = 20
/** A DHT record cannot be deleted, so we let it expire soon. The same goes for unreceived mail. */
const LIFETIME_MS = 600_000
/** The name of the journey's channels, document and record. */
const NAME = 'waypost-doctor'

const READ_THE_LOG = 'The log of the edge may have the cause.'

export interface JourneyOptions {
  /** The room to join, if the token allows only some. */
  readonly room?: string
  /** Tests that are not about hibernation shorten the silence. */
  readonly silenceMs?: number
}

/** What a step has found, unless it throws. */
interface Result {
  readonly state?: CheckState
  readonly what: string
  readonly advice?: string
}

interface Step {
  readonly title: string
  /** The title of an earlier step, without which this one is skipped. */
  readonly needs?: string
  /** True if the step connects with a persistent identity. */
  readonly needsIdentity?: true
  run(journey: Journey): Promise<Result>
}

const STEPS: readonly Step[] = [
  { title: 'Join a room', run: (journey) => journey.joinRoom() },
  { title: 'Send mail', needsIdentity: true, run: (journey) => journey.sendMail() },
  { title: 'Save a document', needsIdentity: true, run: (journey) => journey.saveDocument() },
  { title: 'Publish a DHT record', run: (journey) => journey.publishRecord() },
  { title: 'Stay silent', run: (journey) => journey.staySilent() },
  { title: 'Send a message', needs: 'Join a room', run: (journey) => journey.sendMessage() },
  { title: 'Receive the mail', needs: 'Send mail', run: (journey) => journey.receiveMail() },
  {
    title: 'Reopen the document',
    needs: 'Save a document',
    run: (journey) => journey.reopenDocument(),
  },
  {
    title: 'Read the DHT record',
    needs: 'Publish a DHT record',
    run: (journey) => journey.readRecord(),
  },
  { title: 'Read the health API', run: (journey) => journey.readHealth() },
  { title: 'Clean up', run: (journey) => journey.cleanUp() },
]

/** Yields a finding for each step. After a failure, it continues with the steps that can run. */
export async function* runJourney(
  { platform, bootstrap, credentials }: Examination,
  options: JourneyOptions,
): AsyncGenerator<Finding> {
  if (credentials === undefined) {
    const { bad } = outcomes('journey', 'Rooms, mail, documents and the DHT')
    yield bad('They cannot be checked without access to the edge.', platform.tokenAdvice)
    return
  }

  await using journey = new Journey(platform, bootstrap?.access === 'open', options)
  const passed = new Set<string>()

  for (const [index, step] of STEPS.entries()) {
    const { title, needs } = step
    showProgress(`Step ${index + 1} of ${STEPS.length}: ${title}…`)

    const canRun = needs === undefined || passed.has(needs)
    const { state = 'ok', ...result }: Result = canRun
      ? await journey.take(step)
      : { state: 'skipped', what: `It needs the step "${needs}".` }
    if (state === 'ok') {
      passed.add(title)
    }

    yield { id: title, title, state, ...result }
  }
}

/** The steps, and what the earlier ones leave for the later ones. */
class Journey {
  readonly #platform: Platform
  readonly #isOpen: boolean
  readonly #silenceMs: number
  /** True if we were given a token, which may belong to a real user and lack some rights. */
  readonly #hasUsersToken: boolean
  /** What we store, and expect to read back. */
  readonly #content = crypto.randomUUID()
  readonly #roomName: string
  /** Holds the persistent identities. */
  readonly #directory = mkdtempSync(join(tmpdir(), 'waypost-doctor-'))

  /** The clients of the current step, which are closed when it ends. */
  #stepClients: ReadyWaypost[] = []
  /** The clients that stay in the room during the silence. */
  #residents: ReadyWaypost[] = []
  #lastJoinedRoom: ReadyRoom | undefined
  #hasLostRoom = false
  #hasDocument = false
  #inviteUrl = ''
  #publisher = ''

  constructor(platform: Platform, isOpen: boolean, options: JourneyOptions) {
    this.#platform = platform
    this.#isOpen = isOpen
    this.#silenceMs = options.silenceMs ?? SILENCE_MS
    this.#roomName = options.room ?? crypto.randomUUID()
    this.#hasUsersToken = !isOpen && Boolean(process.env.WAYPOST_TOKEN)
    process.once('SIGINT', this.#interrupt)
  }

  /** Runs and times one step. Never rejects. */
  async take(step: Step): Promise<Result> {
    if (step.needsIdentity && this.#hasUsersToken) {
      return {
        state: 'skipped',
        what: "It would register a new identity for the token's user.",
        advice: "To check this too, set the edge's TOKEN_SECRET instead of WAYPOST_TOKEN.",
      }
    }

    const startedAtMs = performance.now()
    try {
      const result = await step.run(this)
      const elapsedMs = performance.now() - startedAtMs
      await Promise.all(this.#stepClients.map((client) => client.close()))

      const time = result.state === 'skipped' ? '' : ` (${milliseconds(elapsedMs)} ms)`
      return { ...result, what: result.what + time }
    } catch (error) {
      // Closing may complain about the work that has just failed, which would hide the cause.
      await Promise.allSettled(this.#stepClients.map((client) => client.close()))
      return { state: 'bad', ...explainFailure(error as Error, this.#hasUsersToken) }
    } finally {
      this.#stepClients = []
    }
  }

  // ---- before the silence

  async joinRoom(): Promise<Result> {
    const clients = [await this.#connect(), await this.#connect()]

    for (const client of clients) {
      const room = await client.room(this.#roomName, LIMITS).ready
      room.channel(NAME).on('message', (message) => message)
      room.on('change', () => {
        this.#hasLostRoom ||= room.state !== 'online'
      })

      this.#lastJoinedRoom = room
    }

    this.#residents = this.#stepClients.splice(0)
    return { what: 'Two clients have joined, and stay there.' }
  }

  async sendMail(): Promise<Result> {
    const recipient = await this.#connect('recipient', { hasMail: true })
    await waitForMail(recipient, 'The mailbox did not open', ({ state }) => state === 'open')
    await recipient.close()

    const sender = await this.#connect('sender', { hasMail: true })
    const options = { ...LIMITS, to: recipient.id, ttlMs: LIFETIME_MS }
    await sender.channel(NAME).send(this.#content, options)

    return { what: 'The mailbox of an offline peer has accepted it.' }
  }

  async saveDocument(): Promise<Result> {
    const document = await this.#openOwnDocument()
    this.#hasDocument = true

    document.doc.getText().insert(0, this.#content)
    await document.sync(LIMITS)
    this.#inviteUrl = await document.members.invite('read', LIMITS)

    return { what: 'The edge has accepted an edit and an invitation.' }
  }

  async publishRecord(): Promise<Result> {
    const publisher = await this.#connect()
    this.#publisher = publisher.id

    try {
      const dht = await openDht(publisher).ready
      await dht.publish(NAME, this.#content, { ...LIMITS, ttlMs: LIFETIME_MS })
    } catch (error) {
      if (this.#hasUsersToken && hasErrorCode(error, 'not-allowed')) {
        return { state: 'skipped', what: `The token does not allow it: ${error.message}.` }
      }

      throw error
    }

    return { what: 'The edge has accepted it.' }
  }

  async staySilent(): Promise<Result> {
    await sleep(this.#silenceMs)
    return { what: 'Idle objects hibernate after ten seconds.' }
  }

  // ---- after the silence

  async sendMessage(): Promise<Result> {
    this.#stepClients.push(...this.#residents)

    const room = this.#lastJoinedRoom as ReadyRoom
    const first = this.#residents[0] as ReadyWaypost
    const reply = await room.channel(NAME).request(this.#content, { ...LIMITS, to: first.id })
    this.#requireContent(reply)

    if (this.#hasLostRoom) {
      return {
        state: 'warn',
        what: 'It arrived, but a client had lost its connection in the meantime.',
        advice: 'If that happens again, a proxy may be closing idle sockets.',
      }
    }

    return { what: 'One client has reached the other, and both sockets have stayed open.' }
  }

  async receiveMail(): Promise<Result> {
    const recipient = await this.#connect('recipient', { hasMail: true })
    const received: unknown[] = []
    recipient.channel(NAME).on('message', (message) => void received.push(message))

    await waitForMail(recipient, 'The mail did not arrive', () => received.length > 0)
    this.#requireContent(received[0])

    return { what: 'It arrived while its sender was offline.' }
  }

  async reopenDocument(): Promise<Result> {
    const reader = await this.#connect()
    const document = await openPrivateDocument(reader, this.#inviteUrl, DOCUMENT_OPTIONS).ready
    await document.sync(LIMITS)
    this.#requireContent(document.doc.getText().toString())

    return { what: 'Another client has loaded the edit from the edge.' }
  }

  async readRecord(): Promise<Result> {
    const dht = await openDht(await this.#connect()).ready
    const { value } = await dht.resolve(this.#publisher, NAME, LIMITS)
    this.#requireContent(value)

    return { what: 'Another client has found it at the edge.' }
  }

  async readHealth(): Promise<Result> {
    const { url } = this.#platform
    const isEncrypted = url.protocol === 'https:' || isLocal(url)
    const adminToken = !this.#isOpen && isEncrypted ? findAdminToken(url) : undefined

    type Health = { readonly status: string; readonly reasons: readonly string[] }
    const reply = await request<Health>(this.#platform, 'network/health', adminToken)
    if ('body' in reply) {
      const { status, reasons } = reply.body
      const state = status === 'healthy' ? 'ok' : status === 'unhealthy' ? 'bad' : 'warn'
      return { state, what: [`The status is "${status}".`, ...reasons].join(' ') }
    }

    const { code, what, advice } = reply.failure
    if (code === 'admin-missing' || code === 'admin-off') {
      return {
        state: 'skipped',
        what: 'A closed edge shows it only to its administrator.',
        advice: "To check this too, set the edge's ADMIN_TOKEN, and use an address with https.",
      }
    }

    return { state: 'bad', what, advice }
  }

  async cleanUp(): Promise<Result> {
    if (!this.#hasDocument) {
      return { what: 'Whatever the edge has stored expires by itself.' }
    }

    const document = await this.#openOwnDocument()
    await document.delete(LIMITS)

    return { what: 'The document is deleted. The rest expires by itself.' }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#residents.map((client) => client.close()))
    process.off('SIGINT', this.#interrupt)
    rmSync(this.#directory, { recursive: true, force: true })
  }

  /** Ctrl-C deletes the identities, and then ends the process as it would have without us. */
  readonly #interrupt = () => {
    rmSync(this.#directory, { recursive: true, force: true })
    process.kill(process.pid, 'SIGINT')
  }

  /** Connects a client for the current step. With a name, its identity is persistent. */
  async #connect(name?: string, { hasMail = false } = {}): Promise<ReadyWaypost> {
    const { url, network } = this.#platform
    const identity = name === undefined ? undefined : { name, directory: this.#directory }
    const client = createClient({
      ...LIMITS,
      edge: url.href,
      network,
      relayOnly: true,
      ...(identity && { identity }),
      // A client with a token refuses to use an open edge.
      ...(!this.#isOpen && tokenOption(url, network)),
    })

    if (hasMail) {
      openMail(client)
    }

    const ready = await client.ready
    this.#stepClients.push(ready)
    return ready
  }

  async #openOwnDocument() {
    return openPrivateDocument(await this.#connect('author'), NAME, DOCUMENT_OPTIONS).ready
  }

  #requireContent(actual: unknown): void {
    if (actual !== this.#content) {
      throw new CommandError('What came back differs from what was sent.', READ_THE_LOG)
    }
  }
}

/** Waits for a condition. After the timeout, it throws `problem` with the state of the mailbox. */
async function waitForMail(
  client: ReadyWaypost,
  problem: string,
  isDone: (status: MailStatus) => boolean,
): Promise<void> {
  const deadlineMs = performance.now() + LIMITS.timeoutMs

  for (;;) {
    const { mail: status } = client.status().report as { readonly mail?: MailStatus }
    if (status !== undefined && isDone(status)) {
      return
    }

    if (performance.now() > deadlineMs) {
      const cause = status?.error ?? `the mailbox is "${status?.state}", and reports no error`
      const message = `${problem} within ${duration(LIMITS.timeoutMs)}: ${cause}.`
      throw new CommandError(message, READ_THE_LOG)
    }

    await sleep(POLL_EVERY_MS)
  }
}

export function explainFailure(error: Error, hasUsersToken: boolean) {
  if (error instanceof CommandError) {
    return { what: error.message, advice: error.hint }
  }

  if (!(error instanceof WaypostError)) {
    return { what: `It failed on this machine: ${error}` }
  }

  const { code, message, hint, cause } = error
  if (code === 'quota') {
    const { what, advice } = outOfQuota(message)
    return { what, advice }
  }

  if (code === 'not-allowed' && hasUsersToken) {
    return {
      what: `The edge refuses the token: ${message}.`,
      advice:
        'If the token is for another network, or allows only some rooms, pass --network and --room.',
    }
  }

  const what = `It failed with "${code}": ${message}.`
  if (code !== 'edge-unreachable' && code !== 'timeout') {
    return { what, advice: hint }
  }

  // These two codes do not say who is at fault. But if the edge has answered with an error, `cause`
  // is the edge's own code for it.
  if (typeof cause === 'string') {
    return { what, advice: `The edge has answered with the error "${cause}". Check its log.` }
  }

  const networkAdvice = 'A proxy or firewall may interrupt WebSockets and event streams.'
  return { what, advice: `${READ_THE_LOG} ${networkAdvice}` }
}
