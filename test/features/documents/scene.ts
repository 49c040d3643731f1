// One shared document in the simulator of whole clients. Honest members use the public API. A test
// sees the edge through its rows (`EdgeLog`), and makes it lie by changing those rows or the frames
// on a device's sockets (`Wire`). hostile-client.ts adds members that break the rules.

import type { Role, SharedDocument } from '../../../client/features/documents/index.ts'
import { fromBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { SIZES, type Suite } from '../../../protocol/core/crypto/suite.ts'
import { DocumentAcl } from '../../../protocol/features/documents/acl.ts'
import {
  type MemberKeys,
  memberKeys,
} from '../../../protocol/features/documents/crypto/member-keys.ts'
import {
  type EntryKind,
  encodedSize,
  encodeLogEntry,
  LOG_START,
  type LogEntry,
  type LogPosition,
  parseLogEntry,
} from '../../../protocol/features/documents/entry.ts'
import {
  documentFrame,
  parseDocumentFrame,
  RESULTS,
  type RequestResult,
} from '../../../protocol/features/documents/frames.ts'
import { cheapSuite } from '../../sim/cheap-suite.ts'
import { type DocumentCopy, openCopy } from '../../sim/clients/document-copy.ts'
import { FakeResponse } from '../../sim/clients/platform/http.ts'
import { ABNORMAL_CLOSE } from '../../sim/clients/platform/network.ts'
import { toyCrypto } from '../../sim/clients/platform/platform.ts'
import type { ServerSocket } from '../../sim/clients/platform/workerd.ts'
import {
  type Device,
  MINUTE,
  startTeam,
  type Tab,
  type TabOptions,
  type Team,
  type TeamOptions,
} from '../../sim/clients/team.ts'
import { Member } from './members.ts'

/** The name under which Ada creates the document. */
export const NAME = 'notes'

/** Several attacks upload more than a user's daily allowance. */
const LARGE_ALLOWANCES = { ALLOWANCE_SCALE: '1000' }

/** Yjs overflows its stack, and may then find its structures inconsistent. */
const BROKEN_YJS = /Maximum call stack size exceeded|Unexpected case/

export interface SceneOptions extends TeamOptions {
  /** Lets the tabs open direct links. */
  readonly hasLinks?: boolean
}

/** Starts a scene in which Ada has created a private document, and has it open. */
export async function startScene(options: SceneOptions = {}) {
  const scene = await Scene.start(options)
  const ada = await openCopy(await scene.openTab('ada'), NAME)
  scene.id = ada.document.id
  scene.url = ada.url
  scene.admin = ada
  await sync(ada)

  return { scene, ada, team: scene.team, log: scene.log }
}

export class Scene {
  readonly team: Team
  /** Gives the same results as the suite of the pages, and works outside them. */
  readonly suite: Suite
  readonly log = new EdgeLog(this)
  id = ''
  url = ''
  /** Set for a room's document. */
  room: string | undefined
  /** Set this before an update breaks Yjs, because clients report what Yjs then throws. */
  expectsBrokenYjs = false
  /** The copy that invites new members. */
  admin!: DocumentCopy
  readonly #hasLinks: boolean
  readonly #wires = new Map<Device, Wire>()

  static async start({ seed = 1, vars, hasLinks = false }: SceneOptions = {}): Promise<Scene> {
    return new Scene(await startTeam({ seed, vars: { ...LARGE_ALLOWANCES, ...vars } }), hasLinks)
  }

  private constructor(team: Team, hasLinks: boolean) {
    this.team = team

    // HPKE wipes its key after use, and only the cheap suite's `gcm` keeps a copy.
    const suite = cheapSuite(team.world.random('keys').bytes)
    this.suite = { ...suite, aead: suite.gcm, hash: toyCrypto(SIZES).hash }
    this.#hasLinks = hasLinks
  }

  get idBytes(): Uint8Array {
    return fromBase64url(this.id) ?? NO_BYTES
  }

  /** Opens a tab without the document. A user's name stands for that user's first device. */
  async openTab(who: string | Device, options: TabOptions = {}): Promise<Tab> {
    const device = typeof who === 'string' ? this.team.device(who) : who
    const tab = await device.open({ features: [], relayOnly: !this.#hasLinks, ...options })
    this.wire(tab).attach(tab)

    const uncaught = tab.page.uncaught.bind(tab.page)
    tab.page.uncaught = (error) => {
      if (!(this.expectsBrokenYjs && BROKEN_YJS.test(`${error}`))) {
        uncaught(error)
      }
    }

    return tab
  }

  /** Opens the document in a new tab, and waits until that has caught up. */
  async open(who: string | Device, url = this.url): Promise<DocumentCopy> {
    const copy = await openCopy(await this.openTab(who), url)
    await sync(copy)

    if (this.admin.tab.page.isDead && copy.tab.device === this.admin.tab.device) {
      this.admin = copy
    }

    return copy
  }

  invite(role: Role): Promise<string> {
    return this.admin.run(({ members }) => members.invite(role))
  }

  async admit(user: string, role: Role): Promise<DocumentCopy> {
    return this.open(user, await this.invite(role))
  }

  remove({ tab }: { readonly tab: Tab }): Promise<void> {
    return this.admin.run(({ members }) => members.remove(tab.waypost.id))
  }

  changeRole({ tab }: { readonly tab: Tab }, role: Role): Promise<void> {
    return this.admin.run(({ members }) => members.add(tab.waypost.id, role))
  }

  /** Returns the hooks on the sockets that a device opens to this document. */
  wire(owner: Device | Tab | { readonly tab: Tab }): Wire {
    const holder = 'tab' in owner ? owner.tab : owner
    const device = 'device' in holder ? holder.device : holder
    const wire = this.#wires.get(device) ?? new Wire(this, device)
    this.#wires.set(device, wire)

    return wire
  }

  /** Makes the edge send a frame to all sockets. */
  broadcast(frame: Uint8Array): void {
    for (const wire of this.#wires.values()) {
      wire.inject(frame)
    }
  }

  /** Restarts the edge with other settings. */
  configure(vars: Record<string, unknown>): void {
    Object.assign(this.team.edge.env, vars)
    this.team.edge.restart(0)
  }

  /** Derives the keys that a tab's identity has in this document. */
  keysOf(tab: Tab): Promise<MemberKeys> {
    return tab.run(async (waypost) => {
      const { self } = this.team.sdk.getFeatureHost(waypost, 'documents')
      const seed = await self.secret(`member ${this.id}`)
      return memberKeys(this.suite, seed, { id: self.bytes, key: self.key })
    })
  }

  /** Resolves to the decrypted rows that a device stores under this document's id. */
  async listStoredRows(tab: Tab): Promise<Map<string, Uint8Array>> {
    const rows = await tab.run((waypost) =>
      this.team.sdk.getFeatureHost(waypost, 'documents').storage.list(''),
    )

    return new Map(rows.filter(([key]) => key.includes(this.id)))
  }

  keysOfInvitation(url: string): Promise<MemberKeys> {
    const bytes = fromBase64url(url.split('#waypost=')[1] ?? '') ?? NO_BYTES
    return memberKeys(this.suite, bytes.slice(SIZES.hash, 2 * SIZES.hash))
  }

  /** Resolves to what the holder of these keys can do with the edge's present ACL. */
  async memberWith(keys: MemberKeys): Promise<Member> {
    const member = new Member(this.suite, this.idBytes, keys)
    await member.follow(this.log.acl)

    return member
  }
}

// ---- steps of honest members --------------------------------------------------------------------

export async function sync(...copies: DocumentCopy<SharedDocument>[]): Promise<void> {
  for (const { tab, document } of copies) {
    await tab.run(() => document.sync({ timeoutMs: 4 * MINUTE }))
  }
}

/** Adds text at the end, without waiting until it is saved. */
export function insert(copy: DocumentCopy, text: string): Promise<void> {
  return copy.run(({ doc }) => doc.getText().insert(doc.getText().length, text))
}

/** Appends one log entry for each piece of text. */
export async function type(copy: DocumentCopy, pieces: Iterable<string>): Promise<void> {
  for (const piece of pieces) {
    await insert(copy, piece)
    await sync(copy)
  }
}

/** Gives the tabs a moment to store what they have, and then ends them without warning. */
export async function crash(...owners: { readonly tab: Tab }[]): Promise<void> {
  await owners[0]?.tab.device.team.advance(1_000)
  for (const { tab } of owners) {
    tab.crash()
  }
}

// ---- frames -------------------------------------------------------------------------------------

export const frameKind = (frame: Uint8Array) => parseDocumentFrame(frame)?.kind

/** Returns the kind of the entry that a frame appends, if it appends one. */
export function appendedKind(bytes: Uint8Array): EntryKind | undefined {
  const frame = parseDocumentFrame(bytes)
  return frame?.kind === 'append' ? parseLogEntry(frame.payload).kind : undefined
}

export const resultFrame = (result: RequestResult) =>
  documentFrame('result', RESULTS.indexOf(result))

/** Gets each frame, and may pass on any frames, now or later. */
type Filter = (frame: Uint8Array, pass: (frame: Uint8Array) => void) => unknown

interface Socket {
  /** The id is in the URL. It may not be known yet when the first socket opens. */
  readonly url: string
  readonly client: Parameters<ServerSocket['attach']>[0]
}

export class Wire {
  toClient: Filter | undefined
  toEdge: Filter | undefined
  readonly #scene: Scene
  readonly #device: Device
  readonly #sockets: Socket[] = []
  #isCut = false

  constructor(scene: Scene, device: Device) {
    this.#scene = scene
    this.#device = device
  }

  get isCut(): boolean {
    return this.#isCut
  }

  /** Keeps the device from the document's log. Its rooms and links go on working. */
  cut(): void {
    this.#isCut = true
    for (const { client } of this.#ownSockets) {
      client.close(ABNORMAL_CLOSE, '')
    }
  }

  mend(): void {
    this.#isCut = false
    for (const page of this.#device.pages) {
      page.dispatch('online')
    }
  }

  inject(frame: Uint8Array): void {
    for (const { client } of this.#ownSockets) {
      client.message(frame.slice().buffer)
    }
  }

  attach({ page }: Tab): void {
    page.intercept = async ({ url }, forward) => {
      if (this.#isCut && this.#isOwn(url)) {
        return new FakeResponse(null, { status: 503 })
      }

      const response = await forward()
      if (response.webSocket !== undefined && url.includes('/v1/documents/')) {
        this.#tap(response.webSocket as ServerSocket, url)
      }

      return response
    }
  }

  get #ownSockets(): Socket[] {
    return this.#sockets.filter(({ url }) => this.#isOwn(url))
  }

  #isOwn(url: string): boolean {
    return url.includes(`/v1/documents/${this.#scene.id}`)
  }

  #tap(socket: ServerSocket, url: string): void {
    const { edge } = this.#scene.team
    const attach = socket.attach.bind(socket)
    const received = socket.received.bind(socket)

    socket.attach = (client) => {
      this.#sockets.push({ url, client })
      attach({
        close: client.close,
        message: (data) => {
          if (this.toClient === undefined || typeof data === 'string' || !this.#isOwn(url)) {
            return client.message(data)
          }

          this.toClient(new Uint8Array(data), (frame) => client.message(frame.slice().buffer))
        },
      })
    }

    socket.received = (data) => {
      if (this.toEdge === undefined || typeof data === 'string' || !this.#isOwn(url)) {
        return received(data)
      }

      this.toEdge(new Uint8Array(data), (frame) =>
        edge.realm.after(0, () => received(frame.slice().buffer)),
      )
    }
  }
}

// ---- rows ---------------------------------------------------------------------------------------

interface Position extends LogPosition {
  /** The bytes of all log entries so far, including those that a checkpoint has replaced. */
  readonly total: number
}

interface EntryRow {
  readonly bytes: Uint8Array
  readonly hash: Uint8Array
}

export type Backup = ReadonlyMap<string, unknown>

const entryKey = (seq: number) => `entry/${String(seq).padStart(10, '0')}`

/** The rows of the document's Durable Object. Only this class knows their layout. */
export class EdgeLog {
  readonly #scene: Scene

  constructor(scene: Scene) {
    this.#scene = scene
  }

  get checkpoint(): Position & { readonly length: number } {
    return (this.#rows.get('checkpoint') as never) ?? { ...LOG_START, total: 0, length: 0 }
  }

  get head(): Position {
    const [newest] = this.#rows.list({ prefix: 'entry/', reverse: true, limit: 1 })
    const row = newest?.[1] as Position | undefined
    const { checkpoint } = this

    return row !== undefined && row.seq > checkpoint.seq ? row : checkpoint
  }

  /** The entries after the checkpoint. */
  get tail(): (Position & EntryRow)[] {
    const startAfter = entryKey(this.checkpoint.seq)
    return this.#rows.list({ prefix: 'entry/', startAfter }).map(([, row]) => row as never)
  }

  get acl(): DocumentAcl {
    const acl = new DocumentAcl()
    for (;;) {
      const row = this.#rows.get(`roster/${acl.version}`) as EntryRow | undefined
      if (row === undefined) {
        return acl
      }

      const entry = { ...parseLogEntry(row.bytes), hash: row.hash }
      acl.apply(entry, acl.planChange(entry) ?? {})
    }
  }

  /** The size that `DOCUMENT_BYTES_MAX` limits. */
  get bytes(): number {
    const { head, checkpoint, acl } = this
    const aclBytes = acl.entries.reduce((sum, entry) => sum + encodedSize(entry), 0)
    return aclBytes + checkpoint.length + head.total - checkpoint.total
  }

  get socketCount(): number {
    return this.#object.sockets.size
  }

  backUp(): Backup {
    return new Map(this.#rows.list() as [string, unknown][])
  }

  /** Restarts the edge with these rows. */
  restore(backup: Backup): void {
    for (const key of this.backUp().keys()) {
      this.#rows.delete(key)
    }

    for (const [key, value] of backup) {
      this.#rows.put(key, value)
    }

    this.#scene.team.edge.restart(0)
  }

  /** Stores an edit without checking it, and restarts the edge. */
  async forceEdit(entry: LogEntry): Promise<void> {
    const { suite, team } = this.#scene
    const { head } = this
    const bytes = encodeLogEntry(entry)

    this.#rows.put(entryKey(head.seq + 1), {
      seq: head.seq + 1,
      digest: await suite.hash.sha256(head.digest, entry.hash),
      total: head.total + bytes.length,
      bytes,
      hash: entry.hash,
      atMs: team.world.nowMs,
    })
    team.edge.restart(0)
  }

  /** Deletes the envelopes of the newest ACL entry, and restarts the edge. */
  dropNewestEnvelopes(): void {
    const key = `roster/${this.acl.version - 1}`
    const row = this.#rows.get(key) as EntryRow
    const bytes = encodeLogEntry({ ...parseLogEntry(row.bytes), envelopes: [] })

    this.#rows.put(key, { ...row, bytes })
    this.#scene.team.edge.restart(0)
  }

  get #rows() {
    return this.#object.storage.kv
  }

  get #object() {
    const { team, id } = this.#scene
    for (const [name, object] of team.edge.objects) {
      if (name.startsWith('DOCUMENT_LOGS') && name.includes(id)) {
        return object
      }
    }

    throw new Error('nobody has connected to the document yet')
  }
}
