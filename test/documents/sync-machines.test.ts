// The decisions of a document's client: which key it presents, and when it retries or gives up.

import { describe, expect, it } from 'vitest'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { type HeldKeys, MemberAdmission } from '../../protocol/documents/admission.ts'
import { CheckpointSchedule } from '../../protocol/documents/checkpoint-schedule.ts'
import type { Denial } from '../../protocol/documents/frames.ts'
import { DOCUMENT_RETRY_MS } from '../../protocol/documents/limits.ts'
import { judgeFailedSync, judgeMove } from '../../protocol/documents/outcomes.ts'
import { RoomKeyAdmission } from '../../protocol/documents/room-key-admission.ts'
import { SyncState } from '../../protocol/documents/sync-state.ts'

const SAME_ROSTER = { edge: 3, own: 3 }
const EDGE_BEHIND = { edge: 2, own: 3 }
const OWN_KEY: HeldKeys<string> = { self: 'own', invitation: undefined, former: [] }
const INVITED = { ...OWN_KEY, invitation: 'invitation' }
const WRITER = { isWriter: true, denial: undefined }

/** Denies one key for each reason, and returns each key with what followed its denial. */
function deny(admission: MemberAdmission, keys: HeldKeys<string>, reasons: Denial[]): string[] {
  return reasons.map((reason) => {
    const key = admission.chooseKey(keys)
    return `${key}: ${admission.handleDenial(reason, SAME_ROSTER, keys)}`
  })
}

describe('admission to a document with a member list', () => {
  it('tries its own key, each former identity, and its own key again', () => {
    const keys = { ...OWN_KEY, former: ['first', 'second'] }

    expect(deny(new MemberAdmission(), keys, ['unknown', 'unknown', 'unknown', 'unknown'])).toEqual(
      ['own: try-next-key', 'first: try-next-key', 'second: try-next-key', 'own: refused'],
    )
  })

  it('counts as removed if any key was known, and as replaced only by its last answer', () => {
    const keys = { ...OWN_KEY, former: ['first'] }
    const lastOf = (reasons: Denial[]) => deny(new MemberAdmission(), keys, reasons).at(-1)

    expect(lastOf(['unknown', 'replaced', 'unknown'])).toBe('own: removed')
    expect(lastOf(['unknown', 'unknown', 'replaced'])).toBe('own: replaced')
  })

  it('starts with its own key on each connection', () => {
    const admission = new MemberAdmission()
    const keys = { ...OWN_KEY, former: ['first'] }

    deny(admission, keys, ['unknown'])
    admission.startConnection()

    expect(admission.chooseKey(keys)).toBe('own')
  })

  it('does not count a denial by an edge whose roster is older', () => {
    const admission = new MemberAdmission()

    expect(admission.handleDenial('unknown', EDGE_BEHIND, OWN_KEY)).toBe('upload-roster')
    expect(deny(admission, OWN_KEY, ['unknown'])).toEqual(['own: refused'])
  })

  it('tries its own key before and after an invitation', () => {
    const admission = new MemberAdmission()

    expect(deny(admission, INVITED, ['unknown', 'unknown'])).toEqual([
      'own: try-next-key',
      'invitation: discard-invitation',
    ])
    expect(deny(admission, OWN_KEY, ['unknown'])).toEqual(['own: refused'])
  })

  it.each([
    { result: 'ok', next: 'read-again', key: 'own' },
    { result: 'stale', next: 'read-again', key: 'invitation' },
    { result: 'quota', next: 'quota', key: 'invitation' },
    { result: 'not-allowed', next: 'discard-invitation', key: 'own' },
    { result: undefined, next: 'discard-invitation', key: 'own' },
  ] as const)('presents the $key key after its join got $result', ({ result, next, key }) => {
    const admission = new MemberAdmission()
    deny(admission, INVITED, ['unknown'])

    expect(admission.handleJoinResult(result)).toBe(next)
    expect(admission.chooseKey(INVITED)).toBe(key)
  })
})

describe("admission to a room's document", () => {
  it("lets only a writer with the right role repair the edge's roster", () => {
    const next = (isWriter: boolean, denial: Denial) =>
      new RoomKeyAdmission().handleOutdatedRoomKey(EDGE_BEHIND, { isWriter, denial })

    expect(next(true, 'unknown')).toBe('upload-roster')
    expect(next(false, 'unknown')).toBe('request-key')
    expect(next(true, 'wrong-role')).toBe('request-key')
  })

  it('pauses when it gets the denied key four times in a row', () => {
    const admission = new RoomKeyAdmission()
    const steps = [false, false, false, true, false, false, false, false].map((isNew) => {
      admission.handleOutdatedRoomKey(SAME_ROSTER, WRITER)
      return admission.handleRoomKey({ isNew })
    })

    expect(steps).toEqual([...Array(7).fill('try-key'), 'pause'])
  })

  it('backs off while requests for the key fail, until it is admitted', () => {
    const admission = new RoomKeyAdmission()
    const fail = () => {
      admission.handleOutdatedRoomKey(SAME_ROSTER, WRITER)
      return admission.handleRoomKeyFailure(new WaypostError('edge-unreachable', 'offline')).waitMs
    }

    const waitsMs = Array.from({ length: 12 }, fail)
    expect(waitsMs.slice(0, 3)).toEqual([1_000, 2_000, 4_000])
    expect(waitsMs.at(-1)).toBe(DOCUMENT_RETRY_MS)

    admission.recordAdmission()
    expect(fail()).toBe(1_000)
  })

  it('gives up after a refusal, unless the token was only too old', () => {
    const isPermanent = (cause?: string) =>
      new RoomKeyAdmission().handleRoomKeyFailure(new WaypostError('not-allowed', 'no', { cause }))
        .isPermanent

    expect(isPermanent()).toBe(true)
    expect(isPermanent('token-expired')).toBe(false)
  })
})

describe('the state of syncing', () => {
  it('stays synced while it catches up, but not after a loss', () => {
    const state = new SyncState()
    state.markCatchingUp()
    expect(state).toMatchObject({ hasSyncedOnce: false, isCurrent: false })

    state.markCurrent()
    expect(state).toMatchObject({ hasSyncedOnce: true, isCurrent: true })

    state.markCatchingUp()
    expect(state).toMatchObject({ hasSyncedOnce: true, isCurrent: false })

    state.markUnsynced()
    expect(state).toMatchObject({ hasSyncedOnce: false, isCurrent: false })
  })

  it('reconnects soon without a problem, later with one, and never after a removal', () => {
    const state = new SyncState()
    const reconnect = (waitMs: number) => ({ kind: 'reconnect', waitMs })
    const refusal = { error: new WaypostError('not-allowed', 'no'), isPermanent: true }

    expect(state.recordInterruption({})).toEqual(reconnect(1_000))
    expect(state.recordInterruption({ problem: 'unverified' })).toEqual(
      reconnect(DOCUMENT_RETRY_MS),
    )
    expect(state.recordInterruption({ problem: 'refused', waitMs: 7 })).toEqual(reconnect(7))
    expect(state.recordInterruption({ problem: 'removed' })).toEqual({ kind: 'give-up' })
    expect(state.recordInterruption({ problem: 'refused', refusal })).toEqual({ kind: 'give-up' })
  })

  it('reports a refusal for a used-up quota as such, until it reads again', () => {
    const state = new SyncState()
    const refusal = { error: new WaypostError('quota', 'used up'), isPermanent: false }

    state.recordInterruption({ problem: 'refused', refusal })
    state.markUnsynced()
    expect(state).toMatchObject({ connectionProblem: 'quota', refusal })

    state.clearConnectionProblem()
    expect(state).toMatchObject({ connectionProblem: undefined, refusal: undefined })
  })

  it('reports refused edits until none is left to append', () => {
    const state = new SyncState()

    state.recordAppendResult('too-large')
    state.clearConnectionProblem()
    expect(state.writeProblem).toBe('too-large')

    state.clearWriteProblem()
    expect(state.writeProblem).toBeUndefined()
  })
})

describe('the schedule of checkpoints', () => {
  it('waits five minutes after a refusal, but not after a lost race', () => {
    const schedule = new CheckpointSchedule()

    schedule.recordResult('stale', 0)
    expect(schedule.mayBuild(0)).toBe(true)

    schedule.recordResult('too-large', 0)
    expect(schedule.mayBuild(299_999)).toBe(false)
    expect(schedule.mayBuild(300_000)).toBe(true)
  })
})

describe('work on a closed document', () => {
  const refusal = { error: new WaypostError('not-allowed', 'no'), isPermanent: true }

  it.each([
    { problem: undefined, refusal: undefined, verdict: 'retry' },
    { problem: 'quota', refusal, verdict: 'retry' },
    { problem: 'refused', refusal: { ...refusal, isPermanent: false }, verdict: 'retry' },
    { problem: 'refused', refusal, verdict: 'give-up' },
    { problem: 'deleted', refusal, verdict: 'deleted' },
  ] as const)('judges a sync with the problem $problem as $verdict', ({ verdict, ...obstacle }) => {
    expect(judgeFailedSync(obstacle)).toBe(verdict)
  })

  it.each([
    { verdict: 'waiting', facts: { hasMoved: true } },
    { verdict: 'moved', facts: { hasMoved: true, needsNewKeys: false } },
    { verdict: 'moved', facts: { hasMoved: true, isDeleted: true, problem: 'deleted' } },
    { verdict: 'unrotated', facts: { hasMoved: true, willRotate: false } },
    { verdict: 'banned', facts: { problem: 'refused', refusal: { ...refusal, isBan: true } } },
    { verdict: 'quota', facts: { problem: 'quota' } },
    { verdict: 'lost', facts: { problem: 'removed' } },
  ] as const)('judges a move as $verdict', ({ verdict, facts }) => {
    const start = { hasMoved: false, needsNewKeys: true, isDeleted: false, willRotate: true }
    expect(judgeMove({ ...start, problem: undefined, refusal: undefined, ...facts })).toBe(verdict)
  })
})
