// Checks the packed package with the tools that applications use: four bundlers and frameworks,
// publint, and Are the Types Wrong. These runs install their tools from the npm registry into
// temporary folders.

import { execFile } from 'node:child_process'
import { cpSync, existsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import type { LongRun, LongRunOptions, LongRunResult, LongRuns } from '../support/long-run.ts'
import { launch } from '../support/platforms/browsers.ts'
import { Program, temporaryFolder } from '../support/platforms/programs.ts'
import { freePort } from '../support/servers/local-edge.ts'
import { packPackage } from '../support/setup/built-package.ts'
import { Platforms } from './peers.ts'

/** What bundlers/shared/exercise.js resolves to. */
const OUTCOME = { reply: 'HELLO', text: 'shared', content: 'stored', squares: [4, 9] }

const START_MS_MAX = 90_000

/** Keeps the tools from contacting their makers. */
const QUIET = {
  NEXT_TELEMETRY_DISABLED: '1',
  WRANGLER_SEND_METRICS: 'false',
  CLOUDFLARE_CF_FETCH_ENABLED: 'false',
  npm_config_update_notifier: 'false',
  NO_COLOR: '1',
}

interface Context extends LongRunOptions {
  readonly tarball: string
  /** Disposed at the end of the run. */
  readonly stack: AsyncDisposableStack
}

let packed: string | undefined

/**
 * Builds and packs the package for the first run that needs it. A run that throws reports a fault,
 * so that the later runs still happen.
 */
function withPackage(run: (context: Context) => Promise<LongRunResult['counts']>): LongRun {
  return {
    async run(_size, options) {
      packed ??= packPackage().tarball

      await using stack = new AsyncDisposableStack()
      try {
        return { faults: [], counts: await run({ ...options, tarball: packed, stack }) }
      } catch (error) {
        return { faults: [String(error)], counts: {} }
      }
    },
  }
}

/** Resolves to the output of an npm command, or rejects with it. */
function npm(cwd: string, args: readonly string[], env: NodeJS.ProcessEnv = {}): Promise<string> {
  return new Promise((resolve, reject) =>
    execFile(
      'npm',
      args,
      { cwd, env: { ...process.env, ...QUIET, ...env } },
      (error, stdout, stderr) =>
        error
          ? reject(new Error(`npm ${args.join(' ')} failed:\n${stdout}${stderr}`))
          : resolve(stdout + stderr),
    ),
  )
}

async function until(what: string, isTrue: () => Promise<boolean>): Promise<void> {
  for (const endMs = Date.now() + START_MS_MAX; !(await isTrue()); await sleep(250)) {
    if (Date.now() > endMs) {
      throw new Error(`timed out waiting for ${what}`)
    }
  }
}

/** Installs, builds and serves an application of bundlers/, and then uses it in Chromium. */
function application(name: string, { rendersOnServer = false } = {}): LongRun {
  return withPackage(async ({ tarball, stack, print }) => {
    const folder = temporaryFolder(stack)
    cpSync(join(import.meta.dirname, 'bundlers', name), folder, { recursive: true })
    cpSync(join(import.meta.dirname, 'bundlers', 'shared'), join(folder, 'shared'), {
      recursive: true,
    })
    await npm(folder, ['install', '--no-audit', '--no-fund', tarball])

    const host = await stack.use(await Platforms.install(tarball)).openProcess('Node')
    const edge = await host.startEdge({})
    stack.defer(() => host.closeEdges())

    const home = temporaryFolder(stack)
    const port = await freePort()
    const env = { ...QUIET, HOME: home, HOST: '127.0.0.1', PORT: `${port}`, NEXT_PUBLIC_EDGE: edge }
    const output = await npm(folder, ['run', 'build'], env)
    for (const line of output.split('\n')) {
      if (/warn/i.test(line)) {
        print(line)
      }
    }

    const url = `http://127.0.0.1:${port}/?edge=${edge}`
    const server = stack.use(new Program('npm', ['start'], env, folder))
    const html = await server.waitFor(async () => (await fetch(url)).text())
    if (rendersOnServer && !html.includes('Rendered on the server')) {
      throw new Error(`the server sent ${html}`)
    }

    const tab = await stack.use(await launch('Chromium')).open(url)
    await until('the page to start', () => tab.evaluate(`'outcome' in globalThis`))

    const outcome = await Promise.race([
      tab.evaluate('outcome'),
      sleep(120_000, 'nothing', { ref: false }),
    ])
    if (!isDeepStrictEqual(outcome, OUTCOME)) {
      throw new Error(`the page reported ${JSON.stringify(outcome)}`)
    }

    if (existsSync(join(home, '.waypost'))) {
      throw new Error('the build or the server stored an identity')
    }

    return { page: JSON.stringify(outcome) }
  })
}

const APPLICATIONS = Object.entries({
  webpack: application('webpack'),
  next: application('next', { rendersOnServer: true }),
  sveltekit: application('sveltekit', { rendersOnServer: true }),
  cloudflare: application('cloudflare'),
})

/** The size is the number of applications. */
const bundlers: LongRun = {
  size: APPLICATIONS.length,
  async run(size, options) {
    const faults: string[] = []
    const counts: Record<string, unknown> = {}

    for (const [name, { run }] of APPLICATIONS.slice(0, size)) {
      const result = await run(1, options)
      faults.push(...result.faults.map((fault) => `${name}: ${fault}`))
      counts[name] = result.counts.page
    }

    return { faults, counts }
  },
}

/** Runs a linter for packages on the tarball. */
function linter(
  specifier: string,
  command: string,
  options: readonly string[],
  briefOptions: readonly string[] = [],
): LongRun {
  return withPackage(async ({ tarball, stack, print, isBrief }) => {
    const folder = temporaryFolder(stack)
    writeFileSync(join(folder, 'package.json'), '{}')
    await npm(folder, ['install', '--no-audit', '--no-fund', specifier])

    const args = [tarball, ...options, ...(isBrief ? briefOptions : [])]
    print(await npm(folder, ['exec', '--no', '--', command, ...args]))

    return {}
  })
}

export const runs: LongRuns = {
  publint: linter('publint@0.3.25', 'publint', ['--strict']),
  // The package contains only ES modules, so the profile leaves out the resolution modes of
  // CommonJS.
  types: linter(
    '@arethetypeswrong/cli@0.18.5',
    'attw',
    ['--profile', 'esm-only', '--format', 'table-flipped', '--no-color'],
    ['--entrypoints', '.'],
  ),
  bundlers,
}
