// Times individual stages of the handshake benchmark, in Node or in a browser page.

import type { Suite } from '../../protocol/core/crypto/suite.ts'
import { BACKENDS, suiteOf } from '../../test/core/crypto/suites.ts'
import { OPERATIONS, type Operation, STAGE_NAMES, STAGES, type Stage, Work } from './operations.ts'
import { type Call, Recorder } from './recorder.ts'

export const SUITES = BACKENDS
export type SuiteName = (typeof SUITES)[number]

/** A `bare …` stage times only the primitives that an operation calls. Only the native suite has these stages. */
export type Timed = Stage | `bare ${Operation}`

const works = new Map<SuiteName, Work>()
const bare = new Map<Operation, readonly Call[]>()

/** Runs all stages as a warm-up, so that JIT compilation is not included in the timings. Returns the backend of each primitive. */
export async function prepare(name: SuiteName): Promise<Suite['status']> {
  const suite = await suiteOf(name)
  const work = await Work.begin({ initiator: suite, responder: suite })
  for (const stage of STAGE_NAMES) await work.run(stage, 3)
  works.set(name, work)
  if (name === 'native') await writeDown(suite)
  return suite.status
}

/** Returns the duration in milliseconds. */
export async function time(name: SuiteName, stage: Timed, times: number): Promise<number> {
  const operation = OPERATIONS.find((operation) => stage === `bare ${operation}`)
  const startedAtMs = performance.now()
  if (operation === undefined) await works.get(name)!.run(stage as Stage, times)
  else {
    const calls = bare.get(operation)!
    for (let i = 0; i < times; i++) for (const call of calls) await call()
  }
  return performance.now() - startedAtMs
}

async function writeDown(suite: Suite): Promise<void> {
  const [initiator, responder] = [new Recorder(suite), new Recorder(suite)]
  const work = await Work.begin({ initiator: initiator.suite, responder: responder.suite })
  const taken = () => [...initiator.take(), ...responder.take()]
  // The first record of a channel also derives its keys. Only later records are timed, so this run is not recorded.
  for (const stage of STAGE_NAMES) await work.run(stage, 1)
  taken()
  for (const stage of STAGE_NAMES) {
    const operation = STAGES[stage]
    await work.run(stage, 1)
    bare.set(operation, [...(bare.get(operation) ?? []), ...taken()])
  }
}
