// Tests proofs that have real signatures. Both verifiers must accept the simulator's proofs, and
// reject modified or forged ones.

import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { openSuite } from '../../../client/core/identity/open-suite.ts'
import { ApprovalRequests } from '../../../client/features/agreement/approvals.ts'
import { checkValidatorCount } from '../../../client/features/agreement/members.ts'
import { checkMessage } from '../../../protocol/features/agreement/crypto/signatures.ts'
import {
  decodeMessage,
  encodeMessage,
  encodeProof,
  isSync,
} from '../../../protocol/features/agreement/crypto/wire.ts'
import { Epoch } from '../../../protocol/features/agreement/epoch.ts'
import { Ledger } from '../../../protocol/features/agreement/ledger.ts'
import { VALIDATORS_MAX } from '../../../protocol/features/agreement/limits.ts'
import {
  type Message,
  NO_STATE,
  type VoteSignature,
} from '../../../protocol/features/agreement/types.ts'
import { Random } from '../../sim/random.ts'
import {
  certify,
  realFounding,
  realId,
  realProposal,
  simulatedProofs,
  verdictOn,
  withChangedBit,
} from './signed-history.ts'

const suite = await openSuite()
const founding = await realFounding(['ada', 'bob', 'cy', 'dee'])
const epoch = new Epoch(founding)
const [ada, bob, cy, eve] = (await Promise.all(['ada', 'bob', 'cy', 'eve'].map(realId))) as [
  string,
  string,
  string,
  string,
]
const proposal = await realProposal(founding.id, {
  proposer: 'ada',
  seen: 0,
  key: 'colour',
  value: 'red',
})
const COMMIT = { phase: 'commit', number: 1, round: 0, state: NO_STATE } as const
const valid = await certify(epoch, COMMIT, proposal, [ada, bob, cy])

it('keeps the independent verifier within 120 lines of text and free of imports', () => {
  const source = readFileSync(new URL('second-verifier.ts', import.meta.url), 'utf8')
  const lines = source.split('\n').filter((line) => line !== '')

  expect(lines.length).toBeLessThanOrEqual(120)
  expect(source).not.toMatch(/^import |import\(|require\(/m)
})

it.each([
  [5, 12],
  [60, 1],
])(
  'both verifiers accept the proofs from %i simulated members, and reject them when one bit is flipped',
  async (members, decisions) => {
    const random = new Random(members)
    for (const { proof, id } of await simulatedProofs(members, decisions, 1)) {
      expect(await verdictOn(proof, id)).toBe('valid')
      expect(await verdictOn(withChangedBit(proof, random.below(proof.length * 8)), id)).toBe(
        'invalid',
      )
    }
  },
)

it('rejects a proof with a flipped bit in the decision number, the phase, the round, the digest or a length field', async () => {
  const proof = encodeProof(founding, [valid])
  const header = 2 + founding.bytes.length
  const bytes = [
    0,
    1,
    ...Array.from({ length: 10 }, (_, at) => header + at),
    ...[40, 41, 42].map((at) => header + at),
    header + 43 + proposal.bytes.length,
    header + 44 + proposal.bytes.length,
  ]

  for (const bit of bytes.flatMap((byte) =>
    [0, 1, 2, 3, 4, 5, 6, 7].map((each) => byte * 8 + each),
  )) {
    expect(await verdictOn(withChangedBit(proof, bit), founding.id)).toBe('invalid')
  }
})

it.each([
  ['too few signers', () => certify(epoch, COMMIT, proposal, [ada, bob])],
  ['one signer twice', () => certify(epoch, COMMIT, proposal, [ada, bob, bob])],
  ['a signer that is not a member', () => certify(epoch, COMMIT, proposal, [ada, bob, eve])],
  [
    'a lock in place of a commit',
    () => certify(epoch, { ...COMMIT, phase: 'prepare' }, proposal, [ada, bob, cy]),
  ],
  [
    'votes of another epoch',
    () => certify(new Epoch({ ...founding, id: proposal.id }), COMMIT, proposal, [ada, bob, cy]),
  ],
  [
    'a proposal of another agreement',
    async () =>
      certify(epoch, COMMIT, await realProposal(proposal.id, { ...proposal, proposer: 'ada' }), [
        ada,
        bob,
        cy,
      ]),
  ],
])('rejects a certificate with %s', async (_, forge) => {
  expect(await verdictOn(encodeProof(founding, [await forge()]), founding.id)).toBe('invalid')
})

it('refuses to decode a certificate with more votes than an agreement can have validators', async () => {
  const withVotes = (count: number) =>
    decodeMessage(suite.hash, encodeMessage({ ...valid, votes: Array(count).fill(valid.votes[0]) }))
  await expect(withVotes(VALIDATORS_MAX)).resolves.toMatchObject({ kind: 'certificate' })
  await expect(withVotes(VALIDATORS_MAX + 1)).rejects.toMatchObject({ name: 'WireError' })
})

it('requires a proof to start at the expected founding decision and to contain a certificate', async () => {
  expect(await verdictOn(encodeProof(founding, [valid]), founding.id)).toBe('valid')
  expect(await verdictOn(encodeProof(founding, [valid]), proposal.id)).toBe('invalid')
  expect(await verdictOn(encodeProof(founding, []), founding.id)).toBe('invalid')
  expect(await verdictOn(encodeProof(founding, [valid, valid]), founding.id)).toBe('invalid')
})

it('rejects a proof that starts at a list of members instead of the founding proposal', async () => {
  const list = { ...proposal, proposer: 'ada', key: 'members', value: ['ada', 'bob', 'cy'] }
  const members = await realProposal(founding.id, list)
  const certificate = await certify(new Epoch(members), COMMIT, proposal, [ada, bob, cy])

  expect(await verdictOn(encodeProof(members, [certificate]), members.id)).toBe('invalid')
})

it('counts only the votes of validators', async () => {
  const listed = await realFounding(['ada', 'bob', 'cy', 'eve'], ['ada', 'bob'])
  const decided = await realProposal(listed.id, { ...proposal, proposer: 'ada' })
  const verdictWith = async (signers: string[]) => {
    const certificate = await certify(new Epoch(listed), COMMIT, decided, signers)
    return verdictOn(encodeProof(listed, [certificate]), listed.id)
  }

  expect(await verdictWith([ada, bob])).toBe('valid')
  expect(await verdictWith([ada, eve])).toBe('invalid')
  expect(await verdictWith([ada, cy, eve])).toBe('invalid')
})

it('refuses to decode a list with too many voters, or with a validator that is not a member', async () => {
  const crowd = Array.from({ length: VALIDATORS_MAX + 1 }, (_, at) => `peer ${at}`)
  await expect(realFounding(crowd)).rejects.toMatchObject({ name: 'WireError' })
  await expect(realFounding(crowd, ['eve'])).rejects.toMatchObject({ name: 'WireError' })
  await expect(realFounding(crowd, ['peer 1'])).resolves.toMatchObject({ key: 'founding' })
})

it('round-trips every kind of message, and never throws for truncated or modified bytes', async () => {
  const offer = await certify(epoch, { ...COMMIT, phase: 'offer' }, proposal, [ada])
  const messages: Message[] = [
    { kind: 'proposal', proposal },
    { kind: 'vote', ...COMMIT, proposal: proposal.id, ...(valid.votes[0] as VoteSignature) },
    offer,
    { kind: 'status', number: 1, round: 2, approved: [proposal.id] },
    { kind: 'sync', number: 3, continuesSnapshot: false },
    { kind: 'sync', number: 3, continuesSnapshot: true },
    { kind: 'head', number: 3, isFull: true },
    { kind: 'answer', proposalId: proposal.id, isApproved: false },
    { kind: 'snapshot', number: 1, isLast: true, decisions: [valid] },
  ]

  const [ledger, random] = [new Ledger(founding), new Random(1)]
  const check = (bytes: Uint8Array) =>
    checkMessage(suite, ledger, bytes, (number) => (number === 1 ? epoch : undefined))

  for (const message of messages) {
    const bytes = encodeMessage(message)
    expect(isSync(bytes)).toBe(message.kind === 'sync')
    const decoded = await check(bytes)
    expect(Buffer.from(encodeMessage(decoded as Message)).equals(bytes)).toBe(true)

    for (let tries = 0; tries < 20; tries++) {
      await check(bytes.subarray(0, random.below(bytes.length)))
      const changed = await check(withChangedBit(bytes, 8 + random.below(bytes.length * 8 - 8)))

      if (bytes.length > 1_000) {
        expect(changed).toBeTypeOf('string')
      }
    }
  }
})

it('verifies each decision of a snapshot against the members of its time', async () => {
  const list = await realProposal(founding.id, {
    ...proposal,
    proposer: 'ada',
    key: 'members',
    value: ['eve'],
  })
  const change = await certify(epoch, { ...COMMIT, number: 5 }, list, [ada, bob, cy])
  const later = { ...COMMIT, number: 9 }
  const byNewMembers = await certify(new Epoch(list), later, proposal, [eve])
  const byOldMembers = await certify(epoch, later, proposal, [ada, bob, cy])

  const check = (...decisions: (typeof valid)[]) => {
    const bytes = encodeMessage({ kind: 'snapshot', number: 1, isLast: true, decisions })
    return checkMessage(suite, new Ledger(founding), bytes, () => epoch)
  }

  expect(await check(change, byNewMembers)).toMatchObject({ kind: 'snapshot' })
  expect(await check(change, byOldMembers)).toBe('forged')
  expect(await check(byNewMembers)).toBe('forged')
  expect(await check(change, { ...byNewMembers, state: list.id })).toBe('forged')
})

it("still requires approval of a proposal in a room, even if the edge claims the proposer's key as its own", async () => {
  const ledger = new Ledger({ ...founding, value: [bob, ...epoch.members] })
  const given: unknown[] = []
  const member = { self: cy, ledger, dispatch: (input: unknown) => given.push(input) }
  const approvals = new ApprovalRequests(member as never, {} as never)
  approvals.addHandle({ addCleanup: (cleanup) => cleanup }, () => false)
  await Promise.resolve()
  await approvals.request({ ...proposal, proposer: bob })
  expect(given).toEqual([{ kind: 'refused', proposalId: proposal.id }])
})

it('counts a user who is listed several times as one validator', () => {
  const repeated = Array.from({ length: VALIDATORS_MAX + 1 }, () => ({ userId: 'ada' }))
  expect(() => checkValidatorCount(repeated)).not.toThrow()
})

it('does not let the edge of a network take the vote from members by naming validators', () => {
  const ledger = new Ledger({ ...founding, proposer: eve, value: [eve, eve] })
  const list = { ...proposal, proposer: eve, key: 'members', value: epoch.members }
  ledger.append(list)

  expect(ledger.findObjection({ ...list, seen: 1 })).toBeUndefined()
  expect(ledger.findObjection({ ...list, seen: 1, validators: [ada] })).toBe('restricted')
})
