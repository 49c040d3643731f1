// Tests what newcomers, returning members and the edge do once decisions have been pruned. The
// client and the edge are the real ones, with their default limits.

import { expect, it } from 'vitest'
import { certificateBytes } from '../../../protocol/features/agreement/history.ts'
import { RECENT_DECISIONS } from '../../../protocol/features/agreement/limits.ts'
import type { Certificate } from '../../../protocol/features/agreement/types.ts'
import { errorCode, HOUR, MINUTE, SECOND } from '../../sim/clients/team.ts'
import { Board, type Voter } from './board.ts'

/** Enough decisions for everything before them to be pruned. */
const LONG = RECENT_DECISIONS + 12
/** The guide says that a validator's allowance pays for this many of a DAG's batches. */
const BATCHES_A_DAY = 375
const KEYS = ['key 0', 'key 1', 'key 2', 'key 3', 'key 4']

type Voters = [Voter, Voter, Voter, Voter]

const idsIn = ({ agreement }: Pick<Voter, 'agreement'>) => KEYS.map((key) => agreement.get(key)?.id)

function readRows({ log }: Pick<Board, 'log'>) {
  return new Map(log.storage.kv.list() as [string, unknown][])
}

/** Returns the numbers of the decisions that the edge has stored. */
function listNumbers(board: Pick<Board, 'log'>): number[] {
  const decisions = [...readRows(board)].filter(([key]) => key.startsWith('decision/'))
  return decisions.map(([, row]) => (row as Certificate).number)
}

function restoreRows({ log, team }: Board, rows: ReadonlyMap<string, unknown>): void {
  for (const [key] of log.storage.kv.list()) {
    log.storage.kv.delete(key as string)
  }

  for (const [key, value] of rows) {
    log.storage.kv.put(key, value)
  }

  team.edge.restart(0)
}

/** By then, the voter has a new allowance. */
async function returnNextDay(board: Board, { tab }: Voter): Promise<Voter> {
  await tab.close()
  await board.team.advance(24 * HOUR)

  const returned = await board.open(await tab.device.open())
  await board.team.advance(MINUTE)
  return returned
}

it('keeps old proofs valid, and gives a returning member every confirmed append and its vote', async () => {
  const board = await Board.start()
  const { team, sdk } = board
  const [ada, bob, cy, dan] = board.voters as Voters
  const decision = await ada.tab.run(() => ada.agreement.propose('key 0', 'first'))
  const vertex = await dan.tab.run(() => dan.dag.append('before leaving'))
  const [decisionProof, vertexProof] = [decision.proof, vertex.proof as Uint8Array]

  await dan.tab.close()
  await board.decide(LONG, [ada, bob, cy])
  const returned = await board.open(await dan.tab.device.open())
  expect(idsIn(returned)).toEqual(idsIn(ada))
  expect(returned.dag.data.get('count')).toBe(board.confirmed + 1)

  // What it has stored is enough after a reload, and the others now need its vote.
  const reloaded = await board.open(await returned.tab.reload())
  await cy.tab.close()
  await board.decide(3, [reloaded])

  await ada.tab.run(async () => {
    const { id } = ada.agreement
    expect(await sdk.verifyDecision(decisionProof, id)).toMatchObject({ value: 'first' })
    expect(await sdk.verifyVertex(vertexProof, id, 'counter')).toMatchObject({ isAccepted: true })
  })

  await team.advance(SECOND)
  expect(bob.dag.data.get('count')).toBe(board.confirmed + 1)
})

it('tells a member that has skipped decisions no wrong outcome, and one value for each key', async () => {
  const board = await Board.start()
  const { team } = board
  const [ada, bob, cy, dan] = board.voters as Voters
  const outcomes: Record<string, string> = {}
  const heard: string[] = []
  dan.agreement.on('decision', ({ key }) => void heard.push(key))

  for (const key of ['kept', 'replaced']) {
    dan.tab.start(async () => {
      outcomes[key] = await errorCode(dan.agreement.propose(key, 1, { timeoutMs: HOUR }))
    })
  }

  await team.until(() => board.asked.has('kept') && board.asked.has('replaced'))
  dan.tab.device.goOffline()
  await team.until(() => ada.agreement.get('kept') && ada.agreement.get('replaced'))
  await ada.tab.run(() => ada.agreement.propose('replaced', 2))
  await board.decide(LONG, [ada, bob, cy])

  dan.tab.device.goOnline()
  await team.until(() => dan.dag.data.get('count') === board.confirmed)
  expect(outcomes).toEqual({ kept: 'none', replaced: 'not-found' })
  expect(heard.toSorted()).toEqual(['kept', ...KEYS, 'replaced'])
})

it('lets the members bring an edge up to date from a backup that is older than all they keep', async () => {
  const board = await Board.start(['ada'])
  const [ada] = board.voters as Voters
  await board.decide(1)
  const backup = readRows(board)

  // These take several pages.
  for (let index = 0; index < 60; index++) {
    await ada.tab.run(() => ada.agreement.propose(`extra ${index}`, index))
  }

  await board.decide(LONG)
  restoreRows(board, backup)
  await board.team.advance(MINUTE)

  for (const { tab } of board.voters) {
    await tab.close()
  }

  const newcomer = await board.admitNewcomer('eve')
  expect(idsIn(newcomer)).toEqual(idsIn(ada))
  expect(newcomer.agreement.get('extra 59')?.value).toBe(59)

  // The edge's limit counts only what it still keeps.
  const rows = readRows(board)
  const kept = [...rows].filter(([key]) => key.startsWith('decision/'))
  const bytes = kept.reduce((sum, [, row]) => sum + certificateBytes(row as Certificate), 0)
  expect([kept.length < RECENT_DECISIONS, rows.get('history')]).toMatchObject([true, { bytes }])
})

it('keeps a DAG running when the allowance is used up, and the edge catches up the next day', async () => {
  const board = await Board.start(['ada'])
  const [ada] = board.voters as Voters
  const count = BATCHES_A_DAY + LONG
  for (let index = 0; index < count; index++) {
    await ada.tab.run(() => ada.dag.append('one more'))
  }

  expect(ada.dag.data.get('count')).toBe(count)
  expect(listNumbers(board)).not.toContain(count)

  const returned = await returnNextDay(board, ada)
  const { number } = await returned.tab.run(() => returned.agreement.propose('key 0', 'next day'))
  await returned.tab.close()

  const { agreement } = await board.admitNewcomer('eve')
  expect([number, agreement.get('key 0')?.number]).toEqual([count + 1, count + 1])
})

it('charges nothing for a snapshot that the edge does not store', async () => {
  // This allowance pays for a few pages, but not for the whole state.
  const board = await Board.start(['ada'], { ALLOWANCE_SCALE: '0.03' })
  const [ada] = board.voters as Voters
  for (let index = 0; index < 2 * RECENT_DECISIONS; index++) {
    await errorCode(ada.tab.run(() => ada.agreement.propose(`extra ${index}`, index)))
    await board.team.until(() => ada.agreement.get(`extra ${index}`))
  }

  const returned = await returnNextDay(board, ada)
  expect(listNumbers(board)).not.toContain(2 * RECENT_DECISIONS)

  // A DAG's batches are paid from the same allowance as uploads.
  await returned.tab.run(async (waypost) => {
    const dag = board.sdk.openDag(board.sdk.openAgreement(waypost.room('other')), 'log')
    for (let index = 0; index < 8; index++) {
      await dag.append(index)
    }
  })

  const [, other] = [...board.team.edge.objects].findLast(([key]) =>
    key.startsWith('AGREEMENT_LOGS'),
  )!
  expect(listNumbers({ log: other })).toHaveLength(8)
})

it('refuses a state in which the edge has left out a key, or has an older or invented value', async () => {
  const board = await Board.start(['ada'])
  const [ada] = board.voters as Voters
  const findRow = (rows: Map<string, unknown>) =>
    [...rows].findLast(([, row]) => (row as Certificate).proposal?.key === 'owner of the seat') as [
      string,
      Certificate,
    ]

  await ada.tab.run(() => ada.agreement.propose('owner of the seat', 'ada'))
  const [olderKey, older] = findRow(readRows(board))
  await ada.tab.run(() => ada.agreement.propose('owner of the seat', 'bob'))
  await board.decide(LONG)

  const genuine = readRows(board)
  const [newerKey, newer] = findRow(genuine)
  const others = [...genuine].filter(([key]) => key !== newerKey)
  const forgeries: [string, unknown][][] = [
    others,
    [...others, [olderKey, older]],
    [...others, [newerKey, { ...newer, proposal: older.proposal }]],
  ]

  for (const [index, rows] of forgeries.entries()) {
    restoreRows(board, new Map(rows))
    await expect(board.admitNewcomer(`victim${index}`)).rejects.toMatchObject({
      code: 'unverified',
      message: expect.stringContaining('a state that the members have not signed'),
    })
  }

  restoreRows(board, genuine)
  const { agreement } = await board.admitNewcomer('eve')
  expect(agreement.get('owner of the seat')?.value).toBe('bob')
})
