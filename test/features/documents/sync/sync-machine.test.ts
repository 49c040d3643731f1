// The machine of an open document, through its inputs and effects. A scripted host does its jobs.

import { describe, expect, it } from 'vitest'
import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { NO_BYTES } from '../../../../protocol/core/base/units.ts'
import {
  APPEND_DELAY_MS,
  type WaitingEdit,
} from '../../../../protocol/features/documents/append-schedule.ts'
import { type LogEntry, ZERO_HASH } from '../../../../protocol/features/documents/entry.ts'
import {
  DENIALS,
  type Denial,
  type DocumentFrame,
  encodePageFrame,
  parseDocumentFrame,
  parseRead,
} from '../../../../protocol/features/documents/frames.ts'
import {
  CHECKPOINT_RETRY_MS,
  DOCUMENT_RETRY_MS,
} from '../../../../protocol/features/documents/limits.ts'
import { SyncMachine } from '../../../../protocol/features/documents/sync-machine.ts'
import type {
  Job,
  LogRow,
  SyncEffect,
  SyncInput,
  SyncJobs,
  SyncOptions,
  SyncStatus,
} from '../../../../protocol/features/documents/sync-types.ts'

const ACL_VERSION = 3
const ENTRY = { kind: 'add', signature: Uint8Array.of(1) } as LogEntry

/** As a job's result, this leaves the job unfinished until `finish` is called. */
const WAIT = Symbol('wait')

const keysNamed = (name: string) => {
  const bytes = new Uint8Array(32).fill(name.charCodeAt(0))
  return { id: bytes, accessKey: bytes }
}

/** What the machine reads, and the results of its jobs unless a test changes them. */
function createState(memberChanges: object) {
  const acl = {
    version: ACL_VERSION,
    envelopesCompleteUpTo: ACL_VERSION,
    entries: [ENTRY, ENTRY, ENTRY],
    epoch: 0,
    needsNewKeys: false,
    find: () => undefined,
    isActive: () => true,
    isVoid: () => false,
  }
  const members = {
    acl,
    role: 'write',
    self: keysNamed('own'),
    invitation: undefined as object | undefined,
    former: [],
    keys: {},
    isConfirmed: true,
    mustRotate: false,
    ...memberChanges,
  }
  const copy = {
    rows: [] as LogRow[],
    position: { seq: 1, digest: ZERO_HASH },
    checkpointSeq: 0,
    pending: new Set<WaitingEdit & { isOwn: true }>(),
  }

  const results: { [Name in keyof SyncJobs]?: () => unknown } = {
    readAcl: () => 'complete',
    readContent: () => 0,
    mergeEdits: () => Uint8Array.of(1),
    appendEdit: () => 'ok',
    appendRun: () => 'ok',
    appendAclEntry: () => 'ok',
    startCheckpoint: () => true,
    discardInvitation: () => {
      members.invitation = undefined
    },
  }

  return { members, copy, results }
}

function createHost(memberChanges: object = {}) {
  const { members, copy, results } = createState(memberChanges)
  const options = {
    members,
    device: { store: { isPersistent: true } },
    content: { copy },
    schema: 0,
    isOpenedByApplication: true,
    random: () => 0.5,
  }
  const machine = new SyncMachine(options as unknown as SyncOptions)

  const host = {
    members,
    copy,
    results,
    nowMs: 0,
    status: undefined as unknown as SyncStatus,
    jobs: [] as Job['name'][],
    effects: [] as SyncEffect[],

    dispatch(input: SyncInput): void {
      const effects = machine.receive(input, host.nowMs)
      host.effects.push(...effects)
      host.status = effects.findLast((effect) => effect.kind === 'status')?.status ?? host.status

      for (const { job } of effects.filter((effect) => effect.kind === 'job')) {
        host.jobs.push(job.name)
        host.finish(results[job.name]?.())
      }
    },

    finish(result: unknown): void {
      if (result !== WAIT) {
        host.dispatch({ kind: 'jobDone', result })
      }
    },

    receive(kind: DocumentFrame['kind'], number = 0, payload: Uint8Array = NO_BYTES): void {
      host.dispatch({ kind: 'frame', frame: { kind, number, payload } })
    },

    page({ isLast = true } = {}): void {
      const versions = { aclVersion: ACL_VERSION, envelopesCompleteUpTo: ACL_VERSION }
      const content = { acl: [], checkpoint: NO_BYTES, entries: [], after: 0 }
      const page = { ...versions, ...content, aclHash: ZERO_HASH, isLast, isRestart: false }

      host.receive('page', 0, parseDocumentFrame(encodePageFrame(page))?.payload)
    },

    /** Denies the key that is being presented, and returns the first letter of its name. */
    deny(denial: Denial = 'unknown', edgeVersion = ACL_VERSION): string {
      const { accessKey } = parseRead(parseDocumentFrame(machine.readFrame())!.payload)
      host.receive('denied', edgeVersion, Uint8Array.of(DENIALS.indexOf(denial)))

      return String.fromCharCode(accessKey[0]!)
    },

    edit(): void {
      copy.pending.add({ update: Uint8Array.of(1), isOwn: true })
      host.dispatch({ kind: 'changed' })
    },

    /** Returns how long the machine has slept, or undefined if it has no deadline. */
    wake(): number | undefined {
      const { wakeAtMs } = machine
      if (wakeAtMs === undefined) {
        return undefined
      }

      const sleptMs = wakeAtMs - host.nowMs
      host.nowMs = wakeAtMs
      host.dispatch({ kind: 'wake' })

      return sleptMs
    },

    count: (name: Job['name']) => host.jobs.filter((job) => job === name).length,
    settled: () => host.effects.filter((effect) => effect.kind === 'settle'),
  }

  host.dispatch({ kind: 'connect' })
  return host
}

function createSyncedHost(memberChanges?: object) {
  const host = createHost(memberChanges)
  host.page()
  host.jobs.length = 0

  return host
}

describe('the order of work', () => {
  it('runs one job at a time, and finishes a page before it begins the next', () => {
    const host = createHost()
    host.results.readContent = () => WAIT
    host.page()
    host.page()
    expect(host.jobs).toEqual(['readAcl', 'readContent'])

    host.finish(0)
    expect(host.jobs).toEqual(['readAcl', 'readContent', 'readAcl', 'readContent'])
  })

  it('does not continue a page on a later connection', () => {
    const host = createHost()
    host.results.readAcl = () => WAIT
    host.page()
    host.dispatch({ kind: 'lost' })
    host.finish('complete')

    expect(host.jobs).toEqual(['readAcl'])
    expect(host.status.isSynced).toBe(false)
  })

  it('stays synced while it catches up, but writes only afterwards', () => {
    const host = createSyncedHost()
    host.page({ isLast: false })
    host.edit()
    host.dispatch({ kind: 'flush' })
    expect(host.status.isSynced).toBe(true)
    expect(host.count('appendEdit')).toBe(0)

    host.page()
    expect(host.count('appendEdit')).toBe(1)
  })

  it('reads its own entry back before it appends again', () => {
    const host = createSyncedHost()
    host.results.appendEdit = () => WAIT
    host.edit()
    host.dispatch({ kind: 'flush' })

    host.dispatch({ kind: 'flush' })
    host.results.readContent = () => host.copy.pending.clear()
    host.page()
    host.finish('ok')

    expect(host.count('appendEdit')).toBe(1)
  })

  it('gives a change of the ACL its turn while pages keep arriving', () => {
    const host = createSyncedHost()
    host.results.readContent = () => WAIT
    host.page()
    host.dispatch({ kind: 'changeAcl', call: { build: async () => ENTRY } })

    host.page()
    host.finish(0)

    expect(host.jobs.slice(0, 3)).toEqual(['readAcl', 'readContent', 'buildForCall'])
  })
})

describe('appending', () => {
  it('lets the first edits after a pause share an entry', () => {
    const host = createSyncedHost()
    host.edit()
    host.edit()

    expect(host.wake()).toBe(APPEND_DELAY_MS)
    expect(host.count('appendEdit')).toBe(1)
  })

  it("appends a typist's edits at once when the page is hidden", () => {
    const host = createSyncedHost()
    for (let key = 0; key < 10; key++) {
      host.dispatch({ kind: 'edited' })
      host.edit()
      host.nowMs += 1_000
      host.dispatch({ kind: 'wake' })
    }

    expect(host.count('appendEdit')).toBe(1)

    host.dispatch({ kind: 'flush' })
    expect(host.count('appendEdit')).toBe(2)
  })

  it('reports refused edits until none is left to append', () => {
    const host = createSyncedHost()
    host.results.appendEdit = () => 'too-large'
    host.edit()
    host.wake()
    expect(host.status.error?.code).toBe('too-large')

    host.copy.pending.clear()
    host.page()
    expect(host.status.error).toBeUndefined()
  })

  it.each([
    ['read-only', { role: 'read' }],
    ['rotate-first', { role: 'admin', mustRotate: true }],
  ])('appends nothing while its access is %s', (writeAccess, memberChanges) => {
    const host = createSyncedHost(memberChanges)
    host.edit()
    host.dispatch({ kind: 'flush' })
    host.receive('checkpointWanted')

    expect(host.status.writeAccess).toBe(writeAccess)
    expect(host.count('appendEdit') + host.count('startCheckpoint')).toBe(0)
  })

  it('stops writing once a member has written with a newer schema', () => {
    const host = createSyncedHost()
    host.copy.rows.push({ update: NO_BYTES, source: { schema: 1 } } as LogRow)
    host.edit()

    expect(host.status.error?.code).toBe('version-mismatch')
    expect(host.wake()).toBeUndefined()
  })

  it('waits five minutes after a refused checkpoint, but not after a lost race', () => {
    const host = createSyncedHost()
    const compact = (result: 'stale' | 'quota') => {
      host.receive('checkpointWanted')
      host.dispatch({ kind: 'checkpointEnded', result })
    }

    compact('stale')
    compact('quota')
    host.receive('checkpointWanted')
    expect(host.count('startCheckpoint')).toBe(2)

    host.nowMs += CHECKPOINT_RETRY_MS
    host.receive('checkpointWanted')
    expect(host.status.isCompacting).toBe(true)
  })
})

describe('calls', () => {
  it('resolves sync() only after the pages that came before the answer have been read', () => {
    const host = createSyncedHost()
    host.results.roundTrip = () => WAIT
    host.results.readContent = () => WAIT
    host.dispatch({ kind: 'sync', call: { areEditsLogged: () => true } })

    host.page()
    host.finish(undefined)
    expect(host.settled()).toHaveLength(0)

    host.finish(0)
    expect(host.settled()).toHaveLength(1)
  })

  it('uses an append as the round trip of sync()', () => {
    const host = createSyncedHost()
    host.edit()
    host.dispatch({ kind: 'sync', call: { areEditsLogged: () => host.copy.pending.size === 0 } })
    expect(host.settled()).toHaveLength(0)

    host.copy.pending.clear()
    host.page()
    expect(host.settled()).toHaveLength(1)
    expect(host.count('roundTrip')).toBe(0)
  })

  it.each([{ isConfirmed: false }, { lacksEnvelope: true }])(
    'holds a change of the ACL back with %o',
    (memberChanges) => {
      const host = createSyncedHost()
      Object.assign(host.members, memberChanges)
      host.dispatch({ kind: 'changeAcl', call: { build: async () => undefined } })

      expect(host.jobs).toEqual([])
    },
  )

  it('rejects the waiting changes of the ACL when it gives up', () => {
    const host = createHost()
    host.dispatch({ kind: 'changeAcl', call: { build: async () => ENTRY } })
    host.deny('removed')

    expect(host.settled()).toMatchObject([{ error: { code: 'removed' } }])
  })
})

describe('getting in', () => {
  const former = [keysNamed('a'), keysNamed('b')]

  it('tries its own key, each former identity, and its own key again', () => {
    const host = createHost({ former })

    expect([host.deny(), host.deny(), host.deny(), host.deny()]).toEqual(['o', 'a', 'b', 'o'])
    expect(host.status.problem).toBe('refused')
    expect(host.wake()).toBe(DOCUMENT_RETRY_MS)
  })

  it('counts as removed if any key was known, and as replaced only by its last answer', () => {
    const removed = createHost({ former: former.slice(1) })
    for (const denial of ['unknown', 'replaced', 'unknown'] as const) {
      removed.deny(denial)
    }
    expect(removed.status).toMatchObject({ problem: 'removed', hasEnded: true, role: undefined })
    expect(removed.wake()).toBeUndefined()

    const replaced = createHost()
    replaced.deny('replaced')
    expect(replaced.status.error?.reason).toBe('identity-replaced')
  })

  it('starts with its own key on each connection', () => {
    const host = createHost({ former })
    host.deny()
    host.dispatch({ kind: 'lost' })

    expect(host.deny()).toBe('o')
  })

  it('uploads its ACL to an edge that lacks it, and does not count that denial', () => {
    const host = createHost({ former })
    host.deny('unknown', ACL_VERSION - 1)

    expect(host.jobs).toEqual(['appendRun'])
    expect(host.deny()).toBe('o')
  })

  it('tries its own key before and after an invitation', () => {
    const host = createHost({ invitation: keysNamed('invitation') })
    expect([host.deny(), host.deny(), host.deny()]).toEqual(['o', 'i', 'o'])
  })

  it.each([
    ['ok', 'o', undefined],
    ['stale', 'i', undefined],
    ['not-allowed', 'o', undefined],
    ['quota', 'i', 'quota'],
  ])('after the answer %s to its join, presents the key %s', (result, key, problem) => {
    const host = createHost({ invitation: keysNamed('invitation') })
    host.results.buildChange = () => ENTRY
    host.results.appendAclEntry = () => result
    host.deny()
    host.page({ isLast: false })

    expect(host.status.problem).toBe(problem)
    expect(host.deny()).toBe(key)
  })

  it('reports a refusal for a used-up quota as such, until it reads again', () => {
    const host = createHost()
    const error = new WaypostError('quota', 'used up')
    host.dispatch({ kind: 'lost', refusal: { error, isPermanent: false } })
    expect(host.status).toMatchObject({ problem: 'quota', error })

    host.wake()
    host.page()
    expect(host.status.problem).toBeUndefined()
  })
})

describe("getting into a room's document", () => {
  const inGroup = { group: {}, room: {} }

  it.each([
    ['write', 'unknown', 'appendRun'],
    ['write', 'wrong-role', 'renewGroupKey'],
    ['read', 'unknown', 'renewGroupKey'],
  ] as const)('as %s, answers an older edge that says %s with %s', (role, denial, job) => {
    const host = createHost({ ...inGroup, role })
    host.deny(denial, ACL_VERSION - 1)

    expect(host.jobs).toEqual([job])
  })

  it('pauses when it gets the denied key four times in a row', () => {
    const host = createHost(inGroup)
    host.results.renewGroupKey = () => false
    const problems = [1, 2, 3, 4].map(() => host.deny() && host.status.error?.code)

    expect(problems).toEqual([undefined, undefined, undefined, 'unverified'])
  })

  it('backs off while requests for the key fail, until it is admitted', () => {
    const host = createHost(inGroup)
    host.results.renewGroupKey = () => new WaypostError('edge-unreachable', 'down')
    const failAndWait = () => host.deny() && host.wake()
    expect([failAndWait(), failAndWait(), failAndWait()]).toEqual([1_000, 2_000, 4_000])

    host.page()
    expect(failAndWait()).toBe(1_000)
  })

  it.each([
    [undefined, true],
    ['token-expired', false],
  ])('after a refusal with the cause %s, gives up: %s', (cause, hasEnded) => {
    const host = createHost(inGroup)
    host.results.renewGroupKey = () => new WaypostError('not-allowed', 'no', { cause })
    host.deny()

    expect(host.status.hasEnded).toBe(hasEnded)
  })
})
