// Installs the tools that a command needs and the application lacks: wrangler, Vite, or a recent
// Node.
//
// They go into the user's cache folder, and not into the application. Adding Waypost to an existing
// application therefore changes none of its dependencies, and works with any package manager. This
// file also runs on Node 20.

import { spawn, spawnSync } from 'node:child_process'
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { createRequire } from 'node:module'
import { homedir } from 'node:os'
import { delimiter, dirname, join } from 'node:path'
import { onNpmExit } from './stop-signal.ts'
import { CommandError } from './terminal.ts'

/** The folder in which Waypost itself is installed. */
export const WAYPOST_FOLDER = dirname(
  createRequire(import.meta.url).resolve('waypost/package.json'),
)

/**
 * npm runs a package's install scripts only if package.json allows it, and these packages do not
 * work without their scripts.
 */
export const INSTALL_SCRIPTS = { node: true, workerd: true, esbuild: true }

/** Returns the version of the given package that Waypost's own tests use. */
export function testedVersion(name: string): string | undefined {
  // Packages that only the examples use, such as React, are listed in their own manifest.
  const versionIn = (manifest: string) =>
    JSON.parse(readFileSync(join(WAYPOST_FOLDER, manifest), 'utf8')).devDependencies[name]
  return versionIn('package.json') ?? versionIn('examples/package.json')
}

/**
 * Returns a folder whose `node_modules` contains the tested version of a tool. The first call
 * downloads it.
 */
export function toolFolder(name: string): string {
  const version = testedVersion(name)
  const cache = join(process.env.XDG_CACHE_HOME || join(homedir(), '.cache'), 'waypost')
  const folder = join(cache, `${name}@${version}`)
  if (existsSync(folder)) {
    return folder
  }

  process.stderr.write(`Downloading ${name} ${version} into ${cache}. This happens only once.\n`)
  mkdirSync(cache, { recursive: true })

  // The folder gets its name last, so that an interrupted download is never mistaken for a complete
  // one.
  const partial = mkdtempSync(join(cache, 'partial-'))
  try {
    const manifest = {
      private: true,
      dependencies: { [name]: version },
      allowScripts: INSTALL_SCRIPTS,
    }

    writeFileSync(join(partial, 'package.json'), JSON.stringify(manifest))
    npmInstall(
      partial,
      `Fix the problem shown above, or add ${name}@${version} to your application.`,
    )

    renameSync(partial, folder)
  } catch (error) {
    // Another command may have installed the same tool in the meantime.
    if (!existsSync(folder)) {
      throw error
    }
  } finally {
    rmSync(partial, { recursive: true, force: true })
  }

  return folder
}

/** Runs `npm install` in a folder. In a terminal, npm shows its own progress. */
export function npmInstall(folder: string, hint: string): void {
  // Remove the folders that npx added to PATH, because this installation may replace the `node`
  // binary in them.
  const path = (process.env.PATH ?? '')
    .split(delimiter)
    .filter((entry) => !entry.endsWith(join('node_modules', '.bin')))
  const { status } = spawnSync('npm', ['install', '--no-audit', '--no-fund', '--loglevel=error'], {
    cwd: folder,
    stdio: ['ignore', process.stderr.isTTY ? process.stderr : 'ignore', 'inherit'],
    env: { ...process.env, PATH: path.join(delimiter) },
    shell: process.platform === 'win32',
  })

  if (status !== 0) {
    throw new CommandError('`npm install` failed.', hint)
  }
}

/** wrangler needs Node 22.19 or newer. */
export function isNodeRecent(): boolean {
  const [major = 0, minor = 0] = process.versions.node.split('.').map(Number)
  return major > 22 || (major === 22 && minor >= 19)
}

/** Runs the current command again on a recent Node, and resolves to its exit code. */
export function runOnRecentNode(): Promise<number> {
  const name = process.platform === 'win32' ? 'node.exe' : 'node'
  const node = join(toolFolder('node'), 'node_modules', 'node', 'bin', name)
  const child = spawn(node, process.argv.slice(1), { stdio: 'inherit' })

  // A terminal sends Ctrl-C to the child too. Forwarding it would look like a second Ctrl-C, which
  // skips the clean shutdown.
  process.on('SIGINT', () => {
    if (!process.stdin.isTTY) {
      child.kill('SIGINT')
    }
  })

  for (const signal of ['SIGTERM', 'SIGHUP'] as const) {
    process.on(signal, () => child.kill(signal))
  }

  onNpmExit(() => child.kill())
  return new Promise((resolve, reject) => {
    child.once('exit', (code) => resolve(code ?? 1))
    child.once('error', ({ message }) => {
      const hint = `Install Node 22.19 or newer. This is ${process.versions.node}.`
      reject(new CommandError(`The downloaded Node does not start: ${message}`, hint))
    })
  })
}
