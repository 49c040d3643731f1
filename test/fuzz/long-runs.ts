// `npm run test:long -- fuzz [FEATURE [SECONDS]]` fuzzes decoders with Jazzer.js. README.md
// explains how it works.

import { spawnSync } from 'node:child_process'
import {
  closeSync,
  existsSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { Session } from 'node:inspector/promises'
import { join, relative } from 'node:path'
import { pathToFileURL } from 'node:url'
import { buildSync } from 'esbuild'
import { installFolder } from '../../scripts/install-folder.ts'
import { dist, root } from '../../scripts/paths.ts'
import { checkDecoder, type Decoder } from '../support/decoder.ts'
import type { LongRunOptions, LongRunResult, LongRuns } from '../support/long-run.ts'
import {
  byName,
  corpusPath,
  type Entry,
  FEATURES,
  findPlainDecoders,
  lineOf,
  listPath,
  loadDecoders,
  readCorpus,
  readList,
  writeCorpus,
} from './corpus.ts'
import { shapeOf } from './target.ts'

const JAZZER = join(import.meta.dirname, 'jazzer')
const INPUT_BYTES_MAX = 20_000 // enough for the smallest envelope of a first message
/**
 * The committed corpus has at most this many inputs for each decoder, apart from those that were
 * added by hand.
 */
const SAVED_MAX = 12

const GLIBC_MIN = '2.38'

function checkGlibc(): string | undefined {
  const { header } = process.report.getReport() as { header: { glibcVersionRuntime?: string } }
  const version = header.glibcVersionRuntime

  return version !== undefined && version.localeCompare(GLIBC_MIN, 'en', { numeric: true }) < 0
    ? `Jazzer.js needs glibc ${GLIBC_MIN}, and this machine has ${version}`
    : undefined
}

/** Installs the fuzzer if necessary, and returns the path of its command. */
function jazzerCommand(): string {
  installFolder(JAZZER)
  return join(JAZZER, 'node_modules/@jazzer.js/core/dist/cli.js')
}

/** Returns a module that imports the decoders of `loadDecoders` statically, in the same order. */
function targetModule(feature: string): string {
  const specifier = (path: string) => JSON.stringify(join(root, path))
  const plain = findPlainDecoders(feature)

  return [
    "import { targetOf } from './target.ts'",
    readList(feature) === undefined
      ? 'const decoders = {}'
      : `import { decoders } from ${specifier(listPath(feature))}`,
    ...plain.map(({ file, name }) => `import { ${name} } from ${specifier(file)}`),
    `export const fuzz = targetOf({ ...decoders, plain: { ${plain.map(({ name }) => name)} } })`,
  ].join('\n')
}

/**
 * Runs Jazzer.js in `folder`, on a bundle of the feature's decoders, because it cannot instrument
 * TypeScript modules.
 */
function runJazzer(feature: string, folder: string, seconds: number, seed: number) {
  const outfile = join(folder, 'bundle.mjs')
  const stdin = { contents: targetModule(feature), resolveDir: import.meta.dirname }
  buildSync({ stdin, outfile, bundle: true, format: 'esm', platform: 'node', packages: 'external' })

  const jazzer = [
    outfile,
    'inputs',
    '--includes',
    'bundle.mjs',
    '--disableBugDetectors',
    '.*',
    '--timeout',
    '10000',
  ]

  const engine = [
    `-max_total_time=${seconds}`,
    `-seed=${seed}`,
    `-max_len=${INPUT_BYTES_MAX}`,
    '-use_value_profile=1',
  ]

  const args = [
    jazzerCommand(),
    ...jazzer,
    '--',
    ...engine,
    '-print_final_stats=1',
    '-exact_artifact_path=finding',
  ]

  // libFuzzer discards output when a pipe is full, so it writes to a file.
  const logPath = join(folder, 'jazzer.log')
  const file = openSync(logPath, 'w')
  const { status } = spawnSync(process.execPath, args, {
    cwd: folder,
    stdio: ['ignore', file, file],
  })
  closeSync(file)

  const log = readFileSync(logPath, 'utf8')
  return { status, log, executions: Number(/number_of_executed_units: (\d+)/.exec(log)?.[1]) }
}

/**
 * Returns how many lines of a file ran, out of those in the functions that were called. Encoders
 * that nobody calls do not count.
 */
async function lineCoverage(session: Session, files: readonly string[]) {
  const { result } = await session.post('Profiler.takePreciseCoverage')
  return files.map((file) => {
    const source = readFileSync(join(root, file), 'utf8')
    const { functions = [] } =
      result.find(({ url }) => url === pathToFileURL(join(root, file)).href) ?? {}
    const counts = new Int8Array(source.length).fill(-1)

    for (const { ranges } of functions) {
      if (ranges[0]?.count === 0 || ranges[0]?.startOffset === 0) {
        continue
      }

      for (const { startOffset, endOffset, count } of ranges) {
        counts.fill(Math.sign(count), startOffset, endOffset)
      }
    }

    // A line counts as covered only if all of its code ran.
    const lines = [...source.matchAll(/^( *)(?![ /*}]).+$/gm)].flatMap(
      ({ 0: line, 1: indent = '', index }) => {
        const parts = counts.subarray(index + indent.length, index + line.length)
        return parts.every((count) => count < 0)
          ? []
          : [{ line: line.trim(), isCovered: !parts.includes(0) }]
      },
    )

    return {
      file,
      lines: lines.length,
      missed: lines.filter(({ isCovered }) => !isCovered).map(({ line }) => line),
    }
  })
}

/**
 * Overwrites as much of an input with zeros as leaves its shape unchanged, so that it is short in
 * the committed corpus.
 */
async function simplified(
  decoder: Decoder,
  original: Uint8Array,
  shape: string,
): Promise<Uint8Array> {
  let input = original
  for (let size = 1_024; size >= 8; size /= 2) {
    for (let at = 0; at < input.length; at += size) {
      if (input.subarray(at, at + size).every((byte) => byte === 0)) {
        continue
      }

      const simpler = new Uint8Array(input).fill(0, at, at + size)
      if (shapeOf(await checkDecoder(decoder, simpler)) === shape) {
        input = simpler
      }
    }
  }

  return input
}

/**
 * Runs the inputs, shortest first. Returns the first input for each shape of each decoder's
 * results.
 */
async function examplesOf(decoders: ReadonlyMap<string, Decoder>, entries: readonly Entry[]) {
  const examples = new Map(
    [...decoders.keys()].map((name) => [name, new Map<string, Uint8Array>()]),
  )

  for (const [name, input] of entries.toSorted(([, one], [, other]) => one.length - other.length)) {
    const shape = shapeOf(await checkDecoder(decoders.get(name)!, input))
    if (!examples.get(name)?.has(shape)) {
      examples.get(name)?.set(shape, input)
    }
  }

  return examples
}

async function saveExamples(
  feature: string,
  decoders: ReadonlyMap<string, Decoder>,
  found: readonly Entry[],
) {
  const saved = readCorpus(feature).filter(([name]) => decoders.has(name))
  const known = await examplesOf(decoders, saved)

  for (const [name, examples] of await examplesOf(decoders, found)) {
    const room = Math.max(0, SAVED_MAX - saved.filter(([other]) => other === name).length)
    for (const [shape, input] of [...examples]
      .filter(([shape]) => !known.get(name)?.has(shape))
      .slice(0, room)) {
      saved.push([name, await simplified(decoders.get(name)!, input, shape)])
    }
  }

  writeCorpus(feature, saved)
}

let coverage: Session | undefined

async function fuzz(
  feature: string,
  seconds: number,
  { seed, print }: LongRunOptions,
): Promise<LongRunResult> {
  if (coverage === undefined) {
    coverage = new Session()
    coverage.connect()
    await coverage.post('Profiler.enable')
    await coverage.post('Profiler.startPreciseCoverage', { callCount: true, detailed: true })
  }

  const files = await loadDecoders(feature)
  const decoders = byName(files)
  const names = [...decoders.keys()]
  const folder = join(dist, 'fuzz', feature)
  const inputs = join(folder, 'inputs')
  const entryAt = (path: string): Entry => {
    const data = readFileSync(path)
    return [names[(data[0] ?? 0) % names.length]!, data.subarray(1)]
  }
  mkdirSync(inputs, { recursive: true })
  rmSync(join(folder, 'finding'), { force: true })

  for (const [at, [name, input]] of readCorpus(feature).entries()) {
    if (decoders.has(name)) {
      writeFileSync(join(inputs, `seed-${at}`), Buffer.from([names.indexOf(name), ...input]))
    }
  }

  const { status, log, executions } = runJazzer(feature, folder, seconds, seed)
  if (status !== 0) {
    print(log.split('\n').slice(-40).join('\n'))
    const fault = existsSync(join(folder, 'finding'))
      ? `This input fails. Add it to ${corpusPath(feature)}: ${lineOf(entryAt(join(folder, 'finding')))}`
      : 'Jazzer.js failed without a finding. Its output is above.'

    return { faults: [fault], counts: { executions } }
  }

  const found = readdirSync(inputs).map((file) => entryAt(join(inputs, file)))
  await coverage.post('Profiler.takePreciseCoverage') // Resets the counts.

  const examples = await examplesOf(decoders, found)
  const covered = await lineCoverage(coverage, Object.keys(files))
  const missed = covered.flatMap(({ file, missed }) => missed.map((line) => `${file}: ${line}\n`))
  writeFileSync(join(folder, 'missed.txt'), missed.join(''))

  const lines = covered.reduce((sum, file) => sum + file.lines, 0)
  if (process.env.FUZZ_SAVE) {
    await saveExamples(feature, decoders, found)
  }

  const stuck = names.filter((name) =>
    [...examples.get(name)!.keys()].every((shape) => shape === 'undefined'),
  )
  return {
    faults: stuck.map(
      (name) => `${name} accepted no input. Add a valid one to ${corpusPath(feature)}.`,
    ),
    counts: {
      decoders: names.length,
      executions,
      'inputs kept': found.length,
      'lines covered': `${lines - missed.length} of ${lines} (see ${relative(root, folder)}/missed.txt)`,
    },
  }
}

export const runs: LongRuns = Object.fromEntries(
  FEATURES.map((feature) => [
    feature,
    {
      size: 60,
      findObstacle: checkGlibc,
      run: (seconds: number, options: LongRunOptions) => fuzz(feature, seconds, options),
    },
  ]),
)
