// A room's document in virtual time: rotations, roles, and users who misuse the key of their group.
// The test stands in for the application's server, so that it decides when keys change and arrive.

import { expect, it } from 'vitest'
import type { Access } from '../../../../client/core/login/create-token.ts'
import type { RoomDocument } from '../../../../client/features/documents/index.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { parsePeerId } from '../../../../protocol/core/identity/peer-id-codec.ts'
import { documentId } from '../../../../protocol/features/documents/crypto/document-id.ts'
import {
  memberKeys,
  memberRecord,
} from '../../../../protocol/features/documents/crypto/member-keys.ts'
import type { GroupRole } from '../../../../protocol/features/documents/entry.ts'
import { parseDocumentFrame, parsePage } from '../../../../protocol/features/documents/frames.ts'
import { GROUP_ROLES, type RoomKey } from '../../../../protocol/features/documents/room-key.ts'
import { DocumentCopy } from '../../../sim/clients/document-copy.ts'
import { FakeResponse } from '../../../sim/clients/platform/http.ts'
import { HOUR, MINUTE, SECOND } from '../../../sim/clients/team.ts'
import { HostileClient } from '../hostile-client.ts'
import { updateOf } from '../hostile-updates.ts'
import { Scene, type SceneOptions, startScene, sync } from '../scene.ts'

const ROOM = 'board'

type Board = DocumentCopy<RoomDocument>

const read = ({ document }: Board) => document.doc.getArray<string>('lines').toArray().sort()
const write = (board: Board, line: string) =>
  board.run(({ doc }) => doc.getArray('lines').push([line]))
const accessFor = (role: GroupRole): Access => ({ readOnly: role === 'read' ? [ROOM] : [] })
const respond = (key: RoomKey | undefined) => FakeResponse.json(key)

/** Creates the room's document, and resolves to the server's client, which is its only admin. */
async function createDocument(scene: Scene): Promise<HostileClient> {
  const { suite } = scene
  const tab = await scene.openTab('server')
  const salt = suite.random(32)
  scene.id = toBase64url(await documentId(suite.hash, parsePeerId(tab.waypost.id), salt))
  scene.room = ROOM

  const admin = await HostileClient.open(scene, tab)
  await admin.append(await admin.create(salt))

  return admin
}

async function startRoom(options?: SceneOptions, firstGroups: readonly GroupRole[] = GROUP_ROLES) {
  const scene = await Scene.start(options)
  const { team, suite, log } = scene
  const admin = await createDocument(scene)

  const users = new Map<string, Access>()
  const seeds = new Map<GroupRole, Uint8Array>()
  let generation = ''
  let rotation = Promise.resolve()

  const server = {
    admin,
    seeds,
    users,
    /** A test replaces this to delay, refuse or falsify the answers. */
    answer: async (_user: string, key: RoomKey) => respond(key),
  }

  async function addGroup(role: GroupRole) {
    const seed = suite.random(32)
    const record = await memberRecord(suite, await memberKeys(suite, seed))
    expect(await admin.append(await admin.add(record, role, { kind: 'group' }))).toBe('ok')
    seeds.set(role, seed)
  }

  async function addGroups(roles: readonly GroupRole[]) {
    generation = toBase64url(admin.acl.hashAt(admin.acl.version))

    for (const role of roles) {
      await addGroup(role)
    }
  }

  async function rotate(waitMs = 15 * SECOND) {
    const { promise, resolve } = Promise.withResolvers<void>()
    rotation = promise

    for (let result: unknown = 'stale'; result === 'stale';) {
      await admin.catchUp()

      const groups = admin.acl.active.filter(({ isGroup }) => isGroup)
      const retained = log.tail.map(({ hash }) => hash)
      result = await admin.append(await admin.remove(groups, retained), log.head.seq + 1)
    }

    await addGroups(GROUP_ROLES)
    resolve()
    await team.advance(waitMs)
  }

  function keyFor(user: string): RoomKey {
    const role = users.get(user)?.readOnly?.length ? 'read' : 'write'
    return { id: scene.id, generation, role, seed: toBase64url(seeds.get(role) as Uint8Array) }
  }

  async function enter(user: string, role: GroupRole, version = 0): Promise<Board> {
    const access = accessFor(role)
    users.set(user, access)

    const userTab = await scene.openTab(user, { access })
    const { intercept } = userTab.page
    userTab.page.intercept = async (request, forward) => {
      if (!request.url.includes(`/v1/rooms/${ROOM}/document`)) {
        return intercept!(request, forward)
      }

      await rotation
      return server.answer(user, keyFor(user))
    }

    const document = await userTab.run(
      (waypost) => team.sdk.openDocument(waypost.room(ROOM), { version }).ready,
    )
    const board = new DocumentCopy<RoomDocument>(userTab, document)
    await sync(board)

    return board
  }

  async function enterHostile(role: GroupRole): Promise<HostileClient> {
    const keys = await memberKeys(suite, seeds.get(role) as Uint8Array)
    return HostileClient.open(scene, await scene.openTab('mallory'), keys)
  }

  await addGroups(firstGroups)
  return { scene, team, log, server, addGroup, rotate, enter, enterHostile }
}

it.each([1, 2, 3])(
  'loses no edit across rotations, offline or in a closed tab (%i)',
  async (seed) => {
    const { scene, rotate, enter } = await startRoom({ seed })
    const bob = await enter('bob', 'write')
    const carol = await enter('carol', 'write')
    const closing = await enter('dave', 'write')
    const reader = await enter('reader', 'read')

    carol.tab.device.goOffline()
    await write(carol, 'offline')
    scene.wire(closing).cut()
    await write(closing, 'closed')
    await closing.tab.close()
    scene.wire(closing).mend()

    for (const round of [0, 1, 2]) {
      await write(bob, `round ${round}`)
      await rotate()
    }

    carol.tab.device.goOnline()
    const dave = await enter('dave', 'write')
    await sync(carol, bob, carol, dave, reader)

    for (const board of [bob, carol, dave, reader, await enter('erin', 'read')]) {
      expect(read(board)).toEqual(['closed', 'offline', 'round 0', 'round 1', 'round 2'])
    }
  },
)

it.each([1, 2, 3, 4, 7])(
  'catches up at once after %i keys that were each rotated on their way to the device',
  async (outdatedKeys) => {
    const { team, server, rotate, enter } = await startRoom()
    const bob = await enter('bob', 'write')
    const carol = await enter('carol', 'write')

    let arrival: PromiseWithResolvers<void> | undefined = Promise.withResolvers()
    server.answer = async (user, key) => {
      await (user === 'carol' && arrival?.promise)
      return respond(key)
    }

    await rotate(SECOND)

    for (let count = 0; count < outdatedKeys; count++) {
      await rotate(SECOND)
      arrival.resolve()
      arrival = Promise.withResolvers()
      await team.advance(SECOND)
    }

    await write(bob, 'saved')
    await sync(bob)
    arrival.resolve()
    arrival = undefined
    await team.advance(3 * SECOND)

    expect([carol.document.error, read(carol)]).toEqual([undefined, ['saved']])
  },
)

it('pauses if the server keeps supplying a key that the edge denies', async () => {
  const { server, rotate, enter } = await startRoom()

  let firstKey: RoomKey | undefined
  let requests = 0
  server.answer = async (_, key) => {
    firstKey ??= key
    requests++
    return respond(firstKey)
  }

  const { document } = await enter('bob', 'write')
  await rotate()

  expect([requests, document.error?.code, document.state]).toEqual([1 + 4, 'unverified', 'offline'])
})

it('keeps the role and the edits while the server cannot supply the next key', async () => {
  const { team, server, rotate, enter } = await startRoom()
  const bob = await enter('bob', 'write')
  const { answer } = server

  server.answer = async () => new FakeResponse('', { status: 502 })
  await rotate()
  await write(bob, 'meanwhile')
  await team.advance(2 * MINUTE)
  expect([bob.document.role, bob.document.error?.code]).toEqual(['write', 'edge-unreachable'])

  server.answer = answer
  await team.until(() => bob.document.saved === 'edge')
  expect(read(await enter('carol', 'read'))).toEqual(['meanwhile'])
})

it('exchanges nothing with a revoked user, even over a link that the edge vouches for', async () => {
  const { scene, team, server, rotate, enter } = await startRoom({ hasLinks: true })
  const bob = await enter('bob', 'write')
  const mallory = await enter('mallory', 'write')

  scene.wire(mallory).cut()
  await write(mallory, 'before')
  await team.until(() => read(bob).length > 0)

  const refusal = FakeResponse.json({ error: { code: 'not-allowed' } }, { status: 403 })
  server.answer = async (user, key) => (user === 'mallory' ? refusal : respond(key))
  await rotate()

  await write(mallory, 'forged')
  await write(bob, 'secret')
  await team.advance(10 * SECOND)
  scene.wire(mallory).mend()
  await team.advance(MINUTE)

  expect(read(bob)).toEqual(['before', 'secret'])
  expect(read(mallory)).toEqual(['before', 'forged'])
  await mallory.expectClosed('not-allowed')
})

it.each([
  { role: 'write', lines: ['hostile'] },
  { role: 'read', lines: [] },
] as const)(
  "takes an edit over a link only with a writer's key, whatever rights the edge reports ($role)",
  async ({ role, lines }) => {
    const { scene, team, enter, enterHostile } = await startRoom({ hasLinks: true })
    const victims = [await enter('bob', 'write'), await enter('reader', 'read')]
    const mallory = await enterHostile(role)
    await mallory.linkTo(...victims)

    const update = updateOf(1, (doc) => doc.getArray('lines').push(['hostile']))
    const attempts = [
      await mallory.keys.seal('peer', update),
      await mallory.keys.sealLive(update, true),
    ]

    for (const victim of victims) {
      scene.wire(victim).cut()

      for (const sealed of attempts) {
        await mallory.tellSealed(victim, 'update', sealed)
      }
    }

    await team.advance(10 * SECOND)
    expect(victims.map(read)).toEqual([lines, lines])
  },
)

it('shows the first reader the edits of a writer who lost the edge before it came', async () => {
  const { scene, team, addGroup, enter } = await startRoom({ hasLinks: true }, ['write'])
  const bob = await enter('bob', 'write')
  scene.wire(bob).cut()

  await addGroup('read')
  const reader = await enter('reader', 'read')
  await write(bob, 'direct')
  await team.advance(10 * SECOND)

  expect(read(reader)).toEqual(['direct'])
})

it('changes the role when the token does, without a rotation', async () => {
  const { team, log, server, enter } = await startRoom()
  const { document } = await enter('bob', 'read')

  for (const role of ['write', 'read'] as const) {
    Object.assign(server.users.get('bob') ?? {}, accessFor(role))
    await team.until(() => document.role === role && document.state === 'online', 2 * HOUR)
  }

  expect(log.acl.epoch).toBe(0)
})

it('keeps outdated pages from writing after a rotation, until they reload', async () => {
  const { scene, team, rotate, enter } = await startRoom()
  const online = await enter('online', 'write')
  const offline = await enter('offline', 'write')
  scene.wire(offline).cut()

  const updated = await enter('ada', 'write', 2)
  await write(updated, 'new model')
  await sync(updated)
  await rotate()
  scene.wire(offline).mend()
  await team.advance(2 * MINUTE)

  for (const { document } of [online, offline]) {
    expect(document.error?.code).toBe('version-mismatch')
  }

  // The version may have been that of a malicious writer, which the rotation has removed.
  const reloaded = await enter('reloaded', 'write')
  await write(reloaded, 'old model')
  await sync(reloaded)
})

it('lets no user of a group end its slot, or move it to another key', async () => {
  const { enterHostile } = await startRoom()
  const mallory = await enterHostile('write')

  const entries = [
    await mallory.sign('leave'),
    await mallory.takePlace('replace', mallory.self, await mallory.newKeys()),
  ]
  for (const entry of entries) {
    expect(await mallory.append(entry)).toBe('not-allowed')
  }
})

it('never mixes groups with a member list', async () => {
  const { scene } = await startScene()
  const listed = await HostileClient.admit(scene, 'admin', 'admin')
  const record = await memberRecord(scene.suite, await listed.newKeys())
  const group = await listed.add(record, 'read', { kind: 'group' })
  expect(await listed.append(group)).toBe('not-allowed')

  const { admin } = (await startRoom()).server
  expect(await admin.append(await admin.invite(await admin.newKeys(), 'write'))).toBe('not-allowed')
})

it('recovers when the edge goes back to before a rotation', async () => {
  const { team, log, rotate, enter } = await startRoom()
  const bob = await enter('bob', 'write')
  const backup = log.backUp()

  await rotate()
  await write(bob, 'after the backup')
  await sync(bob)
  log.restore(backup)
  await team.advance(30 * SECOND)

  expect([log.acl.epoch, bob.document.saved, bob.document.state]).toEqual([1, 'edge', 'online'])
  await bob.tab.close()
  expect(read(await enter('carol', 'read'))).toEqual(['after the backup'])
})

it('sends a new device less than 500 kB of ACL after a year of weekly rotations', async () => {
  const { scene, rotate, enter } = await startRoom()
  const bob = await enter('bob', 'write')

  for (let week = 0; week < 52; week++) {
    await write(bob, `week ${week}`)
    await sync(bob)
    await rotate(SECOND)
  }

  let aclBytes = 0
  scene.wire(scene.team.device('erin')).toClient = (bytes, pass) => {
    const frame = parseDocumentFrame(bytes)
    for (const entry of frame?.kind === 'page' ? parsePage(frame.payload).acl : []) {
      aclBytes += entry.length
    }

    pass(bytes)
  }

  expect(read(await enter('erin', 'read'))).toHaveLength(52)
  expect(aclBytes).toBeGreaterThan(0)
  expect(aclBytes).toBeLessThan(500_000)
})
