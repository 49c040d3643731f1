// `npm run test:long -- proofs [NAME]` checks the models in proofs/ with ProVerif, and records the
// results beside them. proofs/README.md lists the environment variables that it reads.

import { spawnSync } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import { dist, root } from '../../scripts/paths.ts'
import type { LongRun, LongRuns } from '../support/long-run.ts'
import {
  type Case,
  type CaseResult,
  modelNames,
  problemsOf,
  readModel,
  readResults,
  resultsPath,
  transcriptDigest,
  type Verdict,
} from './models.ts'

const { PROVERIF = 'proverif', PROOF_CASES = '', PROOF_SECONDS = '600' } = process.env

const NOT_INSTALLED =
  `ProVerif could not be started as "${PROVERIF}". These checks need ProVerif 2.05 (https://bblanche.gitlabpages.inria.fr/proverif/). ` +
  'Put it on the PATH, or set PROVERIF to the path of the program.'

function installedVersion(): string | undefined {
  const { stdout } = spawnSync(PROVERIF, ['-help'], { encoding: 'utf8' })
  return /proverif (\d[\w.]*\w)/i.exec(stdout ?? '')?.[1]
}

/**
 * Runs one case, and keeps its input and output at `path`. Throws if ProVerif does not answer every
 * query.
 */
function verify({ source, digest, expected }: Case, path: string, proverif: string): CaseResult {
  writeFileSync(`${path}.pv`, source)
  const startedMs = performance.now()
  const { stdout, stderr, status, error } = spawnSync(PROVERIF, [`${path}.pv`], {
    encoding: 'utf8',
    maxBuffer: 2 ** 28,
    timeout: Number(PROOF_SECONDS) * 1_000,
  })

  writeFileSync(`${path}.log`, stdout + stderr)

  // Lines in parentheses, such as "RESULT (but … is true.)", comment on the previous result.
  const answers = [
    ...stdout.matchAll(/^RESULT (?!\((?:but|even) ).*?(?:is (true|false)|cannot be proved)\.$/gm),
  ]
  const queries = Object.keys(expected)
  if (status !== 0 || answers.length !== queries.length) {
    const cause = error?.message ?? (stdout + stderr).trim().split('\n').slice(-4).join('\n')
    throw new Error(
      `ProVerif gave ${answers.length} answers to ${queries.length} queries: ${cause}`,
    )
  }

  const verdicts = queries.map((query, at) => [query, (answers[at]?.[1] ?? 'unknown') as Verdict])
  const seconds = Math.round((performance.now() - startedMs) / 100) / 10
  return { digest, proverif, seconds, verdicts: Object.fromEntries(verdicts) }
}

const runOf = (name: string): LongRun => ({
  findObstacle: () => (installedVersion() === undefined ? NOT_INSTALLED : undefined),
  run(_size, { print }) {
    const version = installedVersion()!
    const model = readModel(name)
    for (const { path, digest } of model.transcripts) {
      const current = transcriptDigest(path)
      if (digest !== current) {
        print(`warning: the model is for ${digest}, but the digest of ${path} is ${current}`)
      }
    }

    const results = { ...readResults(name) }
    const output = join(dist, 'proofs', name)
    mkdirSync(output, { recursive: true })

    const chosen = model.cases.filter((each) =>
      PROOF_CASES === 'changed'
        ? results[each.name]?.digest !== each.digest
        : PROOF_CASES === '' || PROOF_CASES.split(',').includes(each.name),
    )

    const record = () => {
      const current = model.cases.map((each) => [each.name, results[each.name]])
      writeFileSync(resultsPath(name), `${JSON.stringify(Object.fromEntries(current), null, 2)}\n`)
    }
    record()

    for (const each of chosen) {
      const path = join(output, each.name)
      try {
        const result = verify(each, path, version)
        results[each.name] = result
        record()
        const verdicts = Object.entries(result.verdicts).map((entry) => entry.join(' '))
        print(`${each.name} (${result.seconds} s): ${verdicts.join(', ')}`)
      } catch (error) {
        return { faults: [`${relative(root, path)}.pv: ${(error as Error).message}`], counts: {} }
      }
    }

    const faults = problemsOf(model, readResults(name))
    return {
      faults,
      counts: { 'cases checked': chosen.length, 'inputs and traces': relative(root, output) },
    }
  },
})

export const runs: LongRuns = Object.fromEntries(modelNames().map((name) => [name, runOf(name)]))
