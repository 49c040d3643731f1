// Runs one random schedule of events on a shared document with whole clients, and checks the
// result. The same seed produces the same schedule.
//
// Members edit, crash, open more tabs, fill their disks, lose the edge or their links, leave and
// are removed. One of them may be hostile. The edge hibernates, restarts, runs out of space, and
// compacts the log after a few entries. In some schedules it also tampers with frames or loses
// data.

import * as Y from 'yjs'
import type { PrivateDocument } from '../../../../client/features/documents/index.ts'
import { equalBytes } from '../../../../protocol/core/base/formats/bytes.ts'
import { parsePeerId } from '../../../../protocol/core/identity/peer-id-codec.ts'
import type { MemberKeys } from '../../../../protocol/features/documents/crypto/member-keys.ts'
import type { LogEntry } from '../../../../protocol/features/documents/entry.ts'
import { documentFrame } from '../../../../protocol/features/documents/frames.ts'
import { CHUNK_BYTES } from '../../../../protocol/features/documents/limits.ts'
import { directPathDisturbed, resetPeerConnections } from '../../../sim/clients/platform/webrtc.ts'
import { type Device, errorCode, MINUTE, SECOND, type Tab } from '../../../sim/clients/team.ts'
import { Random } from '../../../sim/random.ts'
import { HostileClient } from '../hostile-client.ts'
import {
  EMPTY_UPDATE,
  FORBIDDEN_UPDATE,
  harmfulUpdate,
  hasForbiddenEdit,
} from '../hostile-updates.ts'
import { type Backup, crash, NAME, type Scene, startScene } from '../scene.ts'

const WEIGHTS = {
  edit: 10,
  kill: 2,
  secondTab: 1,
  partition: 2,
  cutLink: 1,
  fill: 1,
  remove: 2,
  attack: 3,
  edge: 3,
}
type StepKind = keyof typeof WEIGHTS
const STEP_KINDS = Object.entries(WEIGHTS).flatMap(([kind, weight]) =>
  Array<StepKind>(weight).fill(kind as StepKind),
)
const EDGE_KINDS = ['honest', 'lying', 'forgetful'] as const
/** The fraction of frames that a lying edge corrupts, drops or replaces with earlier ones. */
const LIE_SHARE = 0.1
const LONG_SHARE = 0.5
const FALSE_CHECKPOINT_SHARE = 0.3
/** The fraction of attacks that break Yjs. Each takes as long as a whole ordinary schedule. */
const HARMFUL_SHARE = 0.03
const LARGE_EDIT_SHARE = 0.01
const SECRET = 'written after the removals'

export type ScheduleCounts = Record<
  | 'steps'
  | 'edits'
  | 'checkpoints'
  | 'removals'
  | 'backdated'
  | 'harmful'
  | 'falseCheckpoints'
  | 'events',
  number
>

/** A tab that has the document open. */
interface Editor {
  readonly tab: Tab
  readonly document: PrivateDocument
  /** The marks of this tab's edits that it has not yet reported as saved at the edge. */
  readonly marks: string[]
}

/** An honest member with one device. */
interface User {
  readonly device: Device
  readonly id: string
  readonly nameOrUrl: string
  readonly editors: Set<Editor>
  /** The marks of the edits that a tab has reported as saved. */
  readonly saved: Record<'device' | 'edge', Set<string>>
  /** If so, an edit that was saved at the edge may never have reached the device. */
  hadFullDisk?: boolean
}

const marksOf = ({ document }: Editor) => [...document.doc.getMap('marks').keys()].sort()
const contentOf = (editor: Editor) => `${marksOf(editor)} ${editor.document.doc.getText()}`
const isWriter = ({ document: { role } }: Editor) => role === 'write' || role === 'admin'
const savedBy = (users: User[], place: 'device' | 'edge') =>
  users.flatMap(({ saved }) => [...saved[place]])

function createUser({ device, waypost }: Tab, nameOrUrl: string): User {
  const saved = { device: new Set<string>(), edge: new Set<string>() }
  return { device, id: waypost.id, nameOrUrl, editors: new Set(), saved }
}

function kill(user: User, editors: Iterable<Editor> = user.editors): void {
  for (const editor of [...editors]) {
    editor.tab.crash()
    user.editors.delete(editor)
  }
}

/** Rejects if a check fails. */
export async function playDocumentSchedule(seed: number): Promise<ScheduleCounts> {
  resetPeerConnections()

  const random = new Random(`document schedule ${seed}`)
  const { scene } = await startScene({ seed, hasLinks: random.chance(0.6) })
  const schedule = new Schedule(scene, random)
  await schedule.admitMembers()

  return schedule.play()
}

class Schedule {
  readonly #scene: Scene
  readonly #random: Random
  readonly #edgeKind: (typeof EDGE_KINDS)[number]
  readonly #owner: User
  readonly #users: User[]
  /** Those whose removal was requested. Their edits may be lost unless the edge has them. */
  readonly #leaving = new Set<User>()
  readonly #counts: ScheduleCounts = {
    steps: 0,
    edits: 0,
    checkpoints: 0,
    removals: 0,
    backdated: 0,
    harmful: 0,
    falseCheckpoints: 0,
    events: 0,
  }
  /** `backdated` is an entry that it signed while it was a member, but never sent. */
  #hostile: { readonly client: HostileClient; readonly backdated: LogEntry } | undefined
  #readerKeys: MemberKeys | undefined
  #invitation = ''
  #backup: Backup = new Map()
  /** The highest ACL version that the edge has had. */
  #version = 0
  #aclChanges = new AbortController()

  constructor(scene: Scene, random: Random) {
    this.#scene = scene
    this.#random = random
    this.#edgeKind = random.pick(EDGE_KINDS)
    this.#owner = createUser(scene.admin.tab, NAME)
    this.#users = [this.#owner]
  }

  async admitMembers(): Promise<void> {
    const scene = this.#scene
    const bob = await scene.admit('bob', this.#random.pick(['read', 'write'] as const))
    const guests = [bob]

    if (bob.document.role === 'read') {
      this.#readerKeys = await scene.keysOf(bob.tab)
    }

    if (this.#random.chance(0.5)) {
      const client = await HostileClient.admit(scene, 'mallory', 'write')
      this.#hostile = { client, backdated: await client.edit(FORBIDDEN_UPDATE) }
    } else {
      guests.push(await scene.admit('carol', 'write'))
    }

    this.#users.push(...guests.map(({ tab }) => createUser(tab, scene.url)))
    this.#invitation = await scene.invite('write')
    await crash(scene.admin, ...guests)
  }

  async play(): Promise<ScheduleCounts> {
    const scene = this.#scene
    const { team, log } = scene
    const random = this.#random

    if (random.chance(0.5)) {
      this.#backup = log.backUp()
    }

    scene.configure({
      TEST_DOCUMENT_CHECKPOINT_ENTRIES: 2 + random.below(2),
      DOCUMENT_BYTES_MAX: random.chance(0.1) ? log.bytes + 8_000 : undefined,
    })

    for (const user of this.#users) {
      if (this.#edgeKind === 'lying') {
        this.#startLying(user)
      }

      if (random.chance(0.7)) {
        await this.#openEditor(user)
      }
    }

    // A short schedule uses only a few kinds of steps, so that they interact more often.
    const isLong = random.chance(LONG_SHARE)
    const kinds = isLong
      ? STEP_KINDS
      : (['edit', 'edit', ...[1, 2, 3].map(() => random.pick(STEP_KINDS))] as const)

    for (let step = isLong ? 40 : 6 + random.below(10); step > 0; step--) {
      const base = log.checkpoint.seq
      const [kind, user] = [random.pick(kinds), random.pick(this.#users)]
      team.log?.('schedule', `${kind} (${user.device.name})`)

      await this.#step(kind, user)
      await team.advance(
        random.chance(0.5) ? random.below(150) : Math.ceil(random.exponential(2_500)),
      )

      this.#counts.checkpoints += log.checkpoint.seq > base ? 1 : 0
      this.#counts.steps++
    }

    await this.#check()
    return { ...this.#counts, events: team.world.ran }
  }

  // ---- steps ------------------------------------------------------------------------------------

  async #step(kind: StepKind, user: User): Promise<void> {
    const random = this.#random
    const editors = [...user.editors]
    const editor = editors.length > 0 ? random.pick(editors) : await this.#openEditor(user)

    switch (kind) {
      case 'edit':
        return this.#edit(editor)

      case 'kill':
        return kill(user, [editor])

      case 'secondTab':
        return void (editors.length === 1 && (await this.#openEditor(user)))

      case 'partition':
        return this.#togglePartition(editor.tab)

      case 'cutLink':
        return this.#cutLink(editor.tab, random.pick(this.#users.filter((each) => each !== user)))

      case 'fill':
        user.device.disk.isFull = !user.device.disk.isFull
        user.hadFullDisk = true
        return

      case 'remove':
        return this.#remove(user, editor)

      case 'attack':
        return this.#attack()

      case 'edge':
        return this.#disturbEdge()
    }
  }

  /** Opens the document in a new tab, without waiting for the edge. */
  async #openEditor(user: User): Promise<Editor> {
    const { team } = this.#scene
    const tab = await this.#scene.openTab(user.device)
    tab.page.cryptoMs = this.#random.pick([0, 0, 10])

    const document = await tab.run((waypost) =>
      team.sdk.openPrivateDocument(waypost, user.nameOrUrl),
    )
    const editor = { tab, document, marks: [] as string[] }
    user.editors.add(editor)

    const noteSaved = () => {
      const { saved } = document
      for (const mark of saved === 'memory' ? [] : editor.marks) {
        user.saved[saved as 'device' | 'edge'].add(mark)
      }

      if (saved === 'edge') {
        editor.marks.length = 0
      }
    }
    await tab.run(() => document.on('status', noteSaved))

    return editor
  }

  async #edit(editor: Editor): Promise<void> {
    const { team } = this.#scene
    const random = this.#random
    const { tab, document, marks } = editor
    const { doc } = document

    // The stored copy takes a moment to load.
    await team.advance(document.state === 'loading' ? 300 : 0)

    await tab.run(() => {
      if (!isWriter(editor) || document.state === 'closed') {
        return
      }

      const mark = `edit ${this.#counts.edits++}`
      const value = random.chance(LARGE_EDIT_SHARE) ? new Uint8Array(CHUNK_BYTES) : true
      const text = doc.getText()

      doc.transact(() => {
        doc.getMap('marks').set(mark, value)

        if (text.length > 2 && random.chance(0.3)) {
          text.delete(random.below(text.length - 2), 2)
        } else {
          text.insert(random.below(text.length + 1), String(random.below(1_000)))
        }
      })
      marks.push(mark)
    })
  }

  /** A device loses the whole edge or only the document's log. Its links stay in both cases. */
  #togglePartition(tab: Tab): void {
    const { device } = tab
    const wire = this.#scene.wire(tab)

    if (wire.isCut || !device.isOnline) {
      wire.mend()
      device.goOnline()
    } else if (this.#random.chance(0.5)) {
      wire.cut()
    } else {
      device.goOffline()
    }
  }

  #cutLink({ page }: Tab, other: User): void {
    const untilMs = this.#scene.team.world.nowMs + this.#random.below(30 * SECOND)
    for (const otherPage of other.device.pages) {
      page.directCutUntilMs.set(otherPage, untilMs)
      otherPage.directCutUntilMs.set(page, untilMs)
    }

    directPathDisturbed(page)
  }

  /**
   * Removes a member, unless the edge has lost ACL entries that have not been uploaded again
   * yet. A change at that point would fork the ACL, and a fork needs manual repair.
   */
  async #remove(chosen: User, editor: Editor): Promise<void> {
    if (this.#scene.log.acl.version < this.#version) {
      return
    }

    const { signal } = this.#aclChanges
    const startRemoval = ({ tab, document }: Editor, id: string) =>
      tab.start(() => errorCode(document.members.remove(id, { signal })).catch(ignoreAbort))
    const ignoreAbort = (error: unknown) => {
      if (error !== signal.reason) {
        throw error
      }
    }

    if (chosen === this.#owner && this.#hostile !== undefined) {
      return startRemoval(editor, this.#hostile.client.tab.waypost.id)
    }

    const user = chosen === this.#owner ? (this.#users.at(-1) as User) : chosen
    this.#leaving.add(user)

    const leaves = this.#edgeKind === 'honest' && user === chosen && this.#random.chance(0.3)
    const [admin] = this.#owner.editors
    startRemoval(leaves ? editor : (admin ?? (await this.#openEditor(this.#owner))), user.id)
  }

  async #attack(): Promise<void> {
    const scene = this.#scene
    const random = this.#random
    const isEdgeLying = this.#edgeKind === 'lying'

    const reader = isEdgeLying && this.#readerKeys && (await scene.memberWith(this.#readerKeys))
    if (reader && reader.epochs.length > 0) {
      scene.broadcast(documentFrame('edit', 0, await reader.keys.sealLive(FORBIDDEN_UPDATE, true)))
    }

    if (this.#hostile === undefined) {
      return
    }

    const { client, backdated } = this.#hostile
    if (isEdgeLying && scene.log.acl.isVoid(backdated)) {
      this.#counts.backdated++
      return scene.log.forceEdit(backdated)
    }

    await client.catchUp()
    if (client.acl.find(client.self.id) === undefined || client.epochs.length === 0) {
      return
    }

    if (random.chance(FALSE_CHECKPOINT_SHARE)) {
      this.#counts.falseCheckpoints++
      await client.appendCheckpoint(EMPTY_UPDATE, { isSealed: random.chance(0.5) })
    } else if (random.chance(HARMFUL_SHARE)) {
      this.#counts.harmful++
      scene.expectsBrokenYjs = true
      await client.appendEdit(harmfulUpdate())
    } else {
      const garbage = this.#makeGarbage()
      await client.append(
        await (random.chance(0.7) ? client.edit(garbage) : client.sign('edit', garbage)),
      )
    }
  }

  /** Returns bytes that are no valid update, or that depend on an update that does not exist. */
  #makeGarbage(): Uint8Array {
    const random = this.#random
    if (random.chance(0.5)) {
      return Uint8Array.of(200, random.u32())
    }

    const doc = Object.assign(new Y.Doc(), { clientID: random.u32() })
    doc.getText().insert(0, 'a')

    const before = Y.encodeStateVector(doc)
    doc.getText().insert(1, 'b')

    return Y.encodeStateAsUpdate(doc, before)
  }

  #startLying({ device }: User): void {
    const random = this.#random.fork(device.name)
    const sent: Uint8Array[] = []

    this.#scene.wire(device).toClient = (frame, pass) => {
      sent.push(frame)
      if (!random.chance(LIE_SHARE)) {
        return pass(frame)
      }

      if (random.chance(0.2)) {
        return
      }

      if (random.chance(0.4)) {
        return pass(random.pick(sent))
      }

      // Headers are short, so half of the corruptions are aimed at them.
      const at = random.below(random.chance(0.5) ? Math.min(frame.length, 50) : frame.length)
      pass(frame.with(at, (frame[at] ?? 0) ^ (1 << random.below(8))))
    }
  }

  async #disturbEdge(): Promise<void> {
    const { team, log } = this.#scene
    const random = this.#random

    const choice = random.below(this.#edgeKind === 'forgetful' ? 8 : 4)
    if (choice < 2) {
      return team.edge.hibernate()
    }

    if (choice < 4) {
      return team.edge.restart(random.chance(0.5) ? random.below(30 * SECOND) : 0)
    }

    if (choice < 6) {
      this.#backup = log.backUp()
      return
    }

    // An abort runs the listeners of the owner's tabs, so it has to happen in one of them.
    await [...this.#owner.editors][0]?.tab.run(() => this.#aclChanges.abort())
    this.#aclChanges = new AbortController()

    this.#version = Math.max(this.#version, log.acl.version)
    log.restore(this.#backup)
  }

  // ---- checks -----------------------------------------------------------------------------------

  async #check(): Promise<void> {
    const scene = this.#scene
    await this.#endFaults()

    // A lying edge can hide a checkpoint from the admin, who then invalidates the checkpoint by
    // removing a member. Such an edge could also simply delete the checkpoint. In both cases,
    // writers upload the content again, as they do after a false checkpoint.
    const { checkpoint, acl } = scene.log
    const mayHaveHidden = this.#edgeKind === 'lying' && checkpoint.seq > 0 && acl.epoch > 0
    const mayLackContent =
      this.#edgeKind === 'forgetful' || mayHaveHidden || this.#counts.falseCheckpoints > 0

    // In all other cases, a new member can load every acknowledged edit from the edge, without help
    // from other members.
    let newcomer = mayLackContent ? undefined : await this.#admitNewcomer()
    if (newcomer) {
      this.#expectMarks(await this.#settle(newcomer), savedBy(this.#users, 'edge'))
    }

    const staying = this.#users.filter((user) => !this.#leaving.has(user))
    for (const user of staying) {
      await this.#settle(user)
    }

    const admin = await this.#settle(this.#owner)
    if (this.#edgeKind === 'forgetful') {
      this.#invitation = await admin.tab.run(() => admin.document.members.invite('write'))
    }

    newcomer ??= await this.#admitNewcomer()
    const editors = await this.#settleAll([...staying, newcomer])

    // Whatever the edge has lost, the devices upload again.
    const withOwnCopy = staying.filter(({ hadFullDisk }) => !hadFullDisk)
    const expected = [...savedBy(staying, 'device'), ...savedBy(withOwnCopy, 'edge')]
    for (const editor of editors) {
      this.#expectMarks(editor, expected)
    }

    // Compare only writers: a reader may hold content that the edge has lost, but cannot upload it.
    const contents = editors.filter(isWriter).map(contentOf)
    if (new Set(contents).size !== 1) {
      throw new Error(`writers differ: ${contents.join(' | ')}`)
    }

    this.#counts.removals = scene.log.acl.epoch
    await this.#checkRemovedMembers(await this.#settle(this.#owner))
    await this.#checkClosing(editors)
  }

  async #endFaults(): Promise<void> {
    const { team } = this.#scene
    this.#hostile?.client.tab.crash()

    for (const user of this.#users) {
      const wire = this.#scene.wire(user.device)
      kill(user)
      wire.toClient = undefined
      wire.mend()
      user.device.goOnline()
      user.device.disk.isFull = false
    }

    this.#scene.configure({ DOCUMENT_BYTES_MAX: undefined })
    await team.advance(Math.max(0, team.edge.downUntilMs - team.world.nowMs))
  }

  async #admitNewcomer(): Promise<User> {
    const tab = await this.#scene.openTab('dave')
    tab.crash()

    return createUser(tab, this.#invitation)
  }

  /** Resolves to an editor that has synced. A damaged one is opened again, which must help. */
  async #settle(user: User, mayBeDamaged = true): Promise<Editor> {
    const editor = [...user.editors][0] ?? (await this.#openEditor(user))
    const { tab, document } = editor

    const code = await errorCode(tab.run(() => document.sync({ timeoutMs: 4 * MINUTE })))
    if (code === 'damaged' && mayBeDamaged) {
      await this.#scene.team.advance(SECOND)
      kill(user)
      return this.#settle(user, false)
    }

    if (code !== 'none') {
      throw new Error(`${user.device.name} cannot sync: ${code} (the edge is ${this.#edgeKind})`)
    }

    return editor
  }

  /** Syncs everybody until the log stops growing. */
  async #settleAll(users: User[]): Promise<Editor[]> {
    const { log } = this.#scene

    for (let round = 0; round < 10; round++) {
      const { digest } = log.head
      const editors: Editor[] = []
      for (const user of users) {
        editors.push(await this.#settle(user))
      }

      if (equalBytes(digest, log.head.digest)) {
        return editors
      }
    }

    throw new Error('the writers never stop appending')
  }

  /** Those whom the ACL no longer lists must get nothing new, from the edge or from peers. */
  async #checkRemovedMembers(admin: Editor): Promise<void> {
    const { team, log } = this.#scene
    const { acl } = log

    const removed: Editor[] = []
    for (const user of this.#leaving) {
      if (acl.find(parsePeerId(user.id)) === undefined) {
        removed.push(await this.#openEditor(user))
      }
    }

    await admin.tab.run(() => admin.document.doc.getMap('marks').set(SECRET, true))
    await team.advance(removed.length > 0 ? 10 * SECOND : SECOND)

    for (const editor of removed) {
      if (marksOf(editor).includes(SECRET)) {
        throw new Error(`${editor.tab.device.name} was removed, but still reads`)
      }

      editor.tab.crash()
    }
  }

  /** Closed documents must leave no socket, and closed clients no timer. */
  async #checkClosing(editors: Editor[]): Promise<void> {
    const { team, log } = this.#scene
    for (const { tab, document } of editors) {
      await tab.run(() => document.close())
    }

    await team.until(() => log.socketCount === 0, 10 * SECOND)

    for (const { tab, document } of editors) {
      await tab.run((waypost) => waypost.close())
      await team.advance(SECOND)

      const timers = [...tab.page.timers].filter(({ keepsAlive }) => keepsAlive)
      if (timers.length > 0) {
        throw new Error(`a closed client still has a timer of ${timers[0]?.delayMs} ms`)
      }

      // Yjs itself listens for `load` and `sync`. A closed document still reports a lost edit.
      const events = [...document.doc._observers.keys()].filter(
        (event) => !['load', 'sync', 'afterTransaction', 'destroy'].includes(event),
      )
      if (events.length > 0) {
        throw new Error(`a closed document still listens for ${events}`)
      }
    }
  }

  #expectMarks(editor: Editor, expected: string[]): void {
    const { name } = editor.tab.device
    const marks = marksOf(editor)

    const lost = expected.filter((mark) => !marks.includes(mark))
    if (lost.length > 0) {
      throw new Error(`${name} lacks ${lost} (the edge is ${this.#edgeKind})`)
    }

    if (hasForbiddenEdit(editor.document.doc)) {
      throw new Error(`${name} has a forged edit`)
    }
  }
}
