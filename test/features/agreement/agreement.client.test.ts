// Tests agreements between real clients, through an edge in workerd.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import {
  type Agreement,
  type AgreementOptions,
  type OpenProposal,
  openAgreement,
  verifyDecision,
} from '../../../client/features/agreement/index.ts'
import { configure } from '../../../client/features/connections/index.ts'
import { getFeatureHost } from '../../../client/host/index.ts'
import type { ReadyRoom, ReadyWaypost } from '../../../client/index.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { Bandwidth } from '../../../protocol/features/connections/bandwidth/machine.ts'
import { codeOf, newRoom, openClient, openRoom } from '../../support/clients/clients.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { verdictOn } from './signed-history.ts'

const ADMIN_TOKEN = 'A'.repeat(43)
const SLOWLY = { timeout: 40_000 }
let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({
    vars: {
      AGREEMENT_ROOMS: 'room *',
      TEST_AGREEMENT_BYTES_MAX: 120_000,
      ADMIN_TOKEN,
    },
  })
})
afterAll(() => edge.stop())

type Four<T> = [T, T, T, T]

async function agree(count: number, optionsOf: (at: number) => AgreementOptions = () => ({})) {
  const { name, clients, rooms } = await openRoom(
    edge.url,
    Array.from({ length: count }, () => ({})),
  )
  const members = clients.map(({ id }) => id)
  const agreements = await Promise.all(
    rooms.map((room, at) => openAgreement(room, { members, ...optionsOf(at) }).ready),
  )

  return {
    name,
    members: members as Four<string>,
    clients: clients as Four<ReadyWaypost>,
    rooms: rooms as Four<ReadyRoom>,
    agreements: agreements as Four<Agreement>,
  }
}

it('lets the founder add members who can then make decisions, and lets a new peer verify the history', async () => {
  const { name, clients, rooms } = await openRoom(edge.url, [{}, {}, {}])
  const founder = await openAgreement(rooms[0] as ReadyRoom).ready
  const second = await openAgreement(rooms[1] as ReadyRoom).ready
  const third = await openAgreement(rooms[2] as ReadyRoom, { id: founder.id }).ready
  expect(await codeOf(second.propose('colour', 'red'))).toBe('not-allowed')
  const epoch = await founder.updateMembers(clients.map(({ id }) => id))
  await expect.poll(() => second.members.length).toBe(3)
  const received: unknown[] = []
  third.on('decision', ({ key, value }) => key === 'colour' && received.push(value))
  const decision = await second.propose('colour', new Map([['red', 1n]]))
  await expect.poll(() => received).toEqual([decision.value])
  expect(await verifyDecision(decision.proof, founder.id)).toMatchObject({
    number: 2,
    value: decision.value,
    proposer: clients[1]?.id,
  })

  expect(await verdictOn(decision.proof, founder.id)).toBe('valid')
  expect(await codeOf(verifyDecision(decision.proof, epoch.id))).toBe('unverified')

  const room = await (await openClient(edge.url)).room(name).ready
  expect(await codeOf(openAgreement(room, { id: epoch.id }).ready)).toBe('unverified')
  const members = [...founder.members]
  expect(await codeOf(openAgreement(room, { members }).ready)).toBe('unverified')
  expect((await openAgreement(room).ready).get('colour')?.id).toBe(decision.id)
})

it('accepts only one of two competing proposals for a key, and stops asking about the other', async () => {
  const asked: OpenProposal[] = []
  const approve = (proposal: OpenProposal) => asked.push(proposal) > 0
  const {
    agreements: [ada, bob],
  } = await agree(3, () => ({ approve }))
  expect(ada.id).toBe(bob.id)
  const codes = await Promise.all([
    codeOf(ada.propose('dish', 'soup')),
    codeOf(bob.propose('dish', 'rice')),
  ])
  expect(codes.sort()).toEqual(['declined', 'none'])
  await expect.poll(() => asked.every(({ signal }) => signal.aborted)).toBe(true)
})

it('reports a rejection with its tally, and never asks about that proposal again', async () => {
  const no = Promise.withResolvers<boolean>()
  const asked: OpenProposal[] = []
  const approve = (at: number) => (proposal: OpenProposal) =>
    asked.push(proposal) > 0 && (at === 2 && proposal.value === 'soup' ? no.promise : true)
  const { members, rooms, agreements } = await agree(3, (at) => ({ approve: approve(at) }))
  const [ada, bob] = agreements
  const keys: string[] = []
  bob.on('decision', ({ key }) => keys.push(key))
  const outcome = ada.propose('dish', 'soup').catch((error) => error)
  await ada.propose('drink', 'tea')
  no.resolve(false)
  const { code, message, tally } = await outcome
  expect([code, message]).toEqual([
    'rejected',
    expect.stringContaining('rejected by 1 of 3 members'),
  ])
  expect([tally.yes.toSorted(), tally.no, tally.missing]).toEqual([
    members.slice(0, 2).sort(),
    [members[2]],
    [],
  ])

  await ada.propose('dish', 'rice')
  await expect.poll(() => keys).toEqual(['drink', 'dish'])
  await bob.close()
  asked.length = 0
  await openAgreement(rooms[1], { approve: approve(1) }).ready
  await ada.propose('size', 1)
  expect(asked.map(({ key }) => key)).toEqual(['size', 'size'])
})

it('remembers a refusal that is not enough to reject the proposal, and names the members who have not answered', async () => {
  const asked: string[] = []
  const refuse = ({ key }: OpenProposal) => asked.push(key) > 0 && key !== 'dish'
  const late = Promise.withResolvers<boolean>()
  const options = [
    {},
    { approve: refuse },
    {},
    { approve: ({ key }: OpenProposal) => key !== 'dish' || late.promise },
  ]

  const { members, rooms, agreements } = await agree(4, (at) => options[at] ?? {})
  const [ada, bob] = agreements
  await expect(ada.propose('dish', 'soup', { timeoutMs: 2_000 })).rejects.toMatchObject({
    code: 'timeout',
    message: expect.stringContaining(`no answer from ${members[3]}`),
    tally: { no: [members[1]], missing: [members[3]] },
  })

  await bob.close()
  await openAgreement(rooms[1], { approve: refuse }).ready
  await ada.propose('size', 1)
  await expect.poll(() => asked).toEqual(['dish', 'size'])
  late.resolve(true)
  await expect.poll(() => ada.get('dish')?.value).toBe('soup')
})

it('sends no vote from a tab that has lost the voting lock without noticing, and closes its handle', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'waypost-agreement-'))
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
  const name = newRoom()
  const [ada, bob] = [
    await openClient(edge.url),
    await openClient(edge.url, { identity: 'bob', directory }),
  ]
  const agreement = await openAgreement(await ada.room(name).ready, { members: [ada.id, bob.id] })
    .ready
  const stale = await openAgreement(await bob.room(name).ready).ready
  await stale.propose('first', 1)

  // This is what another tab does when it takes over the voting.
  const { storage } = getFeatureHost(bob, 'agreement')
  await storage.fence(`${agreement.id}/voting`, () => {})
  const record = await storage.get(`${agreement.id}/record`)
  const aborting = new AbortController()
  const second = codeOf(agreement.propose('second', 2, { signal: aborting.signal }))
  await expect.poll(() => stale.state, SLOWLY).toBe('closed')
  expect(stale.error).toMatchObject({
    code: 'closed',
    message: expect.stringContaining('released the lock'),
  })
  expect(record).toBeDefined()
  expect(await storage.get(`${agreement.id}/record`)).toEqual(record)
  aborting.abort()
  expect(await second).toBe('aborted')
})

it('explains how to fix invalid calls, a room that does not have agreements enabled, and a full log', async () => {
  const {
    clients: [waypost],
    agreements: [agreement],
  } = await agree(1)
  await expect(openAgreement(await waypost.room('unlisted').ready).ready).rejects.toThrow(
    /not enabled for this room/,
  )
  await expect(agreement.propose('members', [])).rejects.toThrow(/use updateMembers/)
  const crowd = Array.from({ length: 501 }, () =>
    peerIdText(crypto.getRandomValues(new Uint8Array(32))),
  )
  await expect(agreement.updateMembers(crowd)).rejects.toThrow(/1 to 500 members, not 501/)
  await expect(agreement.updateMembers(crowd.slice(0, 65))).rejects.toMatchObject({
    code: 'too-large',
    hint: expect.stringContaining('`validators`'),
  })
  await expect(agreement.propose('owner', 'bob')).rejects.toThrow(/takes a peer id/)
  await expect(agreement.propose('text', 'x'.repeat(17_000))).rejects.toMatchObject({
    hint: expect.stringContaining('propose its CID'),
  })
  await expect(agreement.propose(`role/${waypost.id}`, 'x'.repeat(200))).rejects.toThrow(
    /short string/,
  )
  const problems: string[] = []
  agreement.on('problem', ({ hint }) => problems.push(hint))

  for (let at = 0; at < 5; at++) {
    await agreement.propose('text', 'x'.repeat(16_000))
  }

  expect(problems.join()).toContain('agreement of a new room')
})

it('lifts all bans and emits a problem event for members when an administrator deletes the agreement', async () => {
  const {
    name,
    clients: [ada, eve],
    rooms,
    agreements,
  } = await agree(2, () => ({ approve: () => true }))

  const problems: string[] = []
  agreements[0].on('problem', ({ code }) => problems.push(code))
  await agreements[0].propose(`ban/${eve.id}`, true)
  await expect.poll(() => rooms[1].state).toBe('closed')
  const erase = (token: string) =>
    fetch(`${edge.url}/v1/agreements/${name}`, {
      method: 'DELETE',
      headers: { Authorization: `Bearer ${token}` },
    })

  expect((await erase('wrong')).ok).toBe(false)
  expect((await erase(ADMIN_TOKEN)).status).toBe(204)
  await expect.poll(() => problems, SLOWLY).toEqual(['unverified'])

  // The edge no longer enforces the ban, but a peer that knows about the ban still enforces it.
  const received: unknown[] = []
  rooms[0].channel('chat').on('message', (message) => void received.push(message))
  const again = await eve.room(name).ready
  await expect(again.channel('chat').send('back', { to: ada.id })).rejects.toMatchObject({
    code: 'declined',
  })
  expect([rooms[0].peers, received]).toEqual([[], []])
  expect((await openAgreement(again).ready).members).toEqual([eve.id])
})

it('decides under an upload limit, and charges its votes to the consensus share', async () => {
  const { clients, agreements } = await agree(4)
  await Promise.all(clients.map((waypost) => configure(waypost, { uploadKbps: 8_000 })))
  const inputs = vi.spyOn(Bandwidth.prototype, 'receive')
  onTestFinished(() => inputs.mockRestore())
  await agreements[0].propose('colour', 'blue')
  const shares = inputs.mock.calls.flatMap(([input]) => ('share' in input ? [input.share] : []))
  expect(shares).toContain('consensus')
})
