// Tests compaction, backups and the dropping of old envelopes, with members who are absent or
// hostile. The real client and log server run in the simulator.

import { describe, expect, it } from 'vitest'
import * as Y from 'yjs'
import type { Replica } from '../../client/documents/replica.ts'
import { applyUpdates } from '../../client/documents/updates.ts'
import { DAY_MS, KIB, MIB } from '../../protocol/core/base/units.ts'
import { RESTORE_WINDOW_MS } from '../../protocol/documents/compaction.ts'
import { encodeLogEntry, parseLogEntry } from '../../protocol/documents/entry.ts'
import { REMOVAL_PAUSE_MS } from '../../protocol/documents/limits.ts'
import { SimulatedDevice } from './simulation/device.ts'
import { SimulatedDocument } from './simulation/document.ts'
import { HostileDevice, harmfulUpdate } from './simulation/hostile-device.ts'

const EMPTY_STATE = Y.encodeStateAsUpdate(new Y.Doc())

const replica = (device: SimulatedDevice) => device.replica as Replica
const body = (device: SimulatedDevice) => replica(device).doc.getText('body')
const close = (device: SimulatedDevice) => device.kill(...device.tabs)

async function setUp(settings: Partial<SimulatedDocument['edge']['settings']> = {}) {
  const document = await SimulatedDocument.create(1)
  const { edge, owner: ada } = document
  Object.assign(edge.settings, settings)
  edge.hibernate()
  const mallory = (await document.admit('mallory', 'write', HostileDevice)) as HostileDevice

  /** Appends one entry for each piece of text. */
  async function type(device: SimulatedDevice, pieces: Iterable<string>) {
    for (const piece of pieces) {
      body(device).insert(body(device).length, piece)
      await document.settle([device])
    }

    await document.pass(REMOVAL_PAUSE_MS + 2_000)
  }

  async function reopen(device: SimulatedDevice) {
    close(device)
    await device.openTab()
    await document.settle([device])
  }

  /** Mallory replaces the log, and keeps her own device from repairing it. */
  async function forge(content: Uint8Array, options?: { isSealed?: boolean; row?: number }) {
    const before = edge.server.log.checkpoint.seq
    replica(mallory).storedCopy.addPending = () => {}
    mallory.appendEdit(replica(mallory), EMPTY_STATE)
    await document.pass(2_000)
    mallory.appendCheckpoint(replica(mallory), content, options)
    await document.pass(2_000)
    expect(edge.server.log.checkpoint.seq).toBeGreaterThan(before)
  }

  async function textAt(dateMs: number, device = ada) {
    const [version] = await Promise.all([
      replica(device)
        .logSync.readVersion(Math.ceil(dateMs))
        .catch((error) => error),
      document.pass(5_000),
    ])

    if (version instanceof Error) {
      throw version
    }

    const doc = new Y.Doc()
    applyUpdates(doc, version.updates)
    return doc.getText('body').toString()
  }

  async function remove({ access }: Pick<SimulatedDevice, 'access'>) {
    const admin = replica(ada)
    document.changeRoster(admin, () => admin.membership.changes.remove(access.self.id, 0))
    await document.pass(5_000)
  }

  async function newDevice({ access }: SimulatedDevice) {
    const device = new SimulatedDevice(document, 'phone', access)
    await reopen(device)
    return device
  }

  return { document, edge, ada, mallory, type, reopen, forge, textAt, remove, newDevice }
}

describe('compaction', () => {
  it('lets a lone writer save indefinitely, although another ignores the requests', async () => {
    const { document, edge, ada, mallory, type, newDevice } = await setUp()
    const bob = await document.admit('bob', 'write')
    close(ada)

    await type(mallory, 'm'.repeat(25))
    await type(bob, 'b'.repeat(100))

    expect(edge.server.log.size.tailBytes).toBeLessThan(70 * KIB)
    expect(edge.rows.values.size).toBeLessThan(80)
    expect(body(await newDevice(ada)).length).toBe(125)
  })

  it('works for content that fills most of the size limit', async () => {
    const { ada, type, newDevice } = await setUp({ bytesMax: 200_000 })

    await type(ada, ['x'.repeat(160_000), ...'y'.repeat(15)])
    expect(body(await newDevice(ada)).length).toBe(160_015)
  })

  it("refuses a reader's checkpoint", async () => {
    const { document, edge, ada, type } = await setUp()
    const eve = (await document.admit('eve', 'read', HostileDevice)) as HostileDevice
    await type(ada, 'a')

    eve.appendCheckpoint(replica(eve), EMPTY_STATE)
    await document.pass(5_000)
    expect(edge.server.log.checkpoint.seq).toBe(0)
  })

  it('does not let a writer delay its removal by replacing what the admin downloads', async () => {
    const { document, edge, ada, mallory, forge } = await setUp()
    close(ada)
    await forge(new Uint8Array(1_000 * KIB), { isSealed: false })

    const { replica: admin } = await ada.openTab()
    document.changeRoster(admin, () => admin.membership.changes.remove(mallory.access.self.id, 0))
    const { seq } = edge.server.log.checkpoint
    mallory.appendEdit(replica(mallory), EMPTY_STATE)
    await document.pass(500)
    mallory.appendCheckpoint(replica(mallory), EMPTY_STATE)
    await document.pass(5_000)

    expect(edge.server.log).toMatchObject({ checkpoint: { seq }, roster: { epoch: 1 } })
  })
})

describe('a false checkpoint', () => {
  // Covers memry#1489, in which a snapshot deleted updates that it did not contain.
  it.each([
    { what: 'leaves out content', content: () => EMPTY_STATE, isSealed: true },
    { what: 'cannot be decrypted', content: () => new Uint8Array(50), isSealed: false },
    { what: 'is malformed', content: () => Uint8Array.of(200), isSealed: true },
    {
      what: 'breaks Yjs',
      content: (doc: Y.Doc) => Y.mergeUpdates([Y.encodeStateAsUpdate(doc), harmfulUpdate()]),
      isSealed: true,
    },
  ])(
    'that $what blocks no newcomer, and the next writer repairs it',
    async ({ content, isSealed }) => {
      const { document, ada, mallory, type, reopen, forge } = await setUp()
      const invitation = await document.invite('write')
      await type(ada, ['good'])
      close(ada)
      await forge(content(replica(mallory).doc), { isSealed })
      close(mallory)

      const bob = await document.admit('bob', invitation)
      await document.pass(1_000)
      await reopen(bob)
      await type(bob, '!')
      await reopen(ada)
      await document.settle([ada, bob])

      expect(`${body(bob)}`).toMatch(/^(good!|!good)$/)
      expect(`${body(ada)}`).toBe(`${body(bob)}`)
    },
  )

  it('cannot fill the document for good', async () => {
    const { document, ada, mallory, type, forge, remove, newDevice } = await setUp({
      bytesMax: 200_000,
    })
    await document.pass(REMOVAL_PAUSE_MS)
    await forge(new Uint8Array(200_000), { isSealed: false })
    await remove(mallory)

    await type(ada, 'ok')
    expect(`${body(await newDevice(ada))}`).toBe('ok')
  })

  it('cannot make a writer upload the document again and again', async () => {
    const { document, edge, ada, mallory, type, forge, remove, newDevice } = await setUp()
    await type(ada, ['x'.repeat(MIB)])

    const totalBefore = edge.server.log.head.total
    for (let round = 0; round < 10; round++) {
      await forge(EMPTY_STATE)
      await document.pass(REMOVAL_PAUSE_MS)
      void replica(ada).logSync.sync(new AbortController().signal)
      await document.pass(REMOVAL_PAUSE_MS)
    }

    expect(edge.server.log.head.total - totalBefore).toBeLessThan(5 * MIB)
    expect(replica(ada).logSync.problem).toBe('quota')

    await remove(mallory)
    await document.settle([ada])
    expect(body(await newDevice(ada)).length).toBe(MIB)
  })

  it('cannot shorten the first backup by ending early', async () => {
    const { document, ada, type, forge, textAt, newDevice } = await setUp()
    await type(ada, 'good')
    const goodAtMs = document.world.nowMs
    close(ada)

    for (const row of [0, 1, -1, -1]) {
      await forge(EMPTY_STATE, { row })
    }

    expect(await textAt(goodAtMs, await newDevice(ada))).toBe('good')
  })
})

describe('backups', () => {
  it("outlast a year of a writer's checkpoints, and a week of the admin's own", async () => {
    const { document, edge, ada, mallory, type, reopen, forge, textAt, remove } = await setUp({
      checkpointEntries: 4,
    })
    await type(mallory, 'go')
    await type(ada, ['od'])
    const goodAtMs = document.world.nowMs
    close(ada)

    body(mallory).delete(0, 4)
    await document.settle([mallory])

    for (let month = 0; month < 12; month++) {
      await forge(Y.encodeStateAsUpdate(replica(mallory).doc))
      await document.pass(30 * DAY_MS)
      edge.hibernate()
    }

    await expect(textAt(goodAtMs, mallory)).rejects.toMatchObject({ code: 'not-allowed' })

    await reopen(ada)
    await remove(mallory)
    await document.pass(RESTORE_WINDOW_MS - DAY_MS)
    await type(ada, 'unsuspecting')
    expect(`${body(ada)}`).toBe('unsuspecting')
    expect(await textAt(goodAtMs)).toBe('good')

    await document.pass(DAY_MS)
    await type(ada, ' still')
    await expect(textAt(goodAtMs)).rejects.toMatchObject({ code: 'not-found' })
  })
})

describe('key envelopes', () => {
  async function withHistory() {
    const steps = await setUp()
    const { document, ada, mallory, type, remove } = steps
    const bob = await document.admit('bob', 'write')
    await type(ada, 'a')
    await remove(mallory)
    await remove(await document.admit('carol', 'write'))
    await document.settle([ada, bob])

    return { ...steps, bob }
  }

  const countEnvelopes = (entries: Uint8Array[]) =>
    entries.flatMap((bytes) => parseLogEntry(bytes).envelopes).length

  it('are stored only for the current members, at the edge and on devices', async () => {
    const { edge, bob } = await withHistory()
    edge.hibernate()

    const onDevice = [...bob.values].filter(([key]) => key.startsWith('roster/'))
    expect(countEnvelopes(onDevice.map(([, bytes]) => bytes))).toBe(2)
    expect(countEnvelopes(edge.server.log.roster.entries.map(encodeLogEntry))).toBe(2)
  })

  it('and covered signatures are not needed to refill an edge that has lost its data', async () => {
    const { document, edge, ada, bob, reopen, newDevice } = await withHistory()
    const phone = await newDevice(bob)
    const { entries } = replica(phone).membership.roster
    expect(entries.some(({ signature }) => signature.length === 0)).toBe(true)

    await document.pass(1_000)
    close(ada)
    close(bob)
    edge.restart(new Map())
    await reopen(phone)
    expect(`${body(await newDevice(ada))}`).toBe('a')
  })

  it('come back after somebody has passed an entry on without them', async () => {
    const { document, edge, ada, bob, reopen } = await withHistory()
    close(ada)
    close(bob)
    const { roster } = edge.server.log
    roster.setEnvelopes(roster.version - 1, [])

    const phone = new SimulatedDevice(document, 'phone', bob.access)
    await phone.openTab()
    await document.pass(5_000)
    expect(replica(phone).logSync.refusal?.error.code).toBe('unverified')

    await reopen(ada)
    await document.settle([phone])
    expect(`${body(phone)}`).toBe('a')
  })
})
