// Runs a bundled Worker directly in workerd, for tests and benchmarks. They kill, freeze and
// measure its process, which Miniflare hides and restarts. They also start it hundreds of times.

import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type ProcessOptions, spawnWorkerd, type Workerd } from '../../../cli/serve/workerd.ts'
import { listSockets, type WorkerSetup, workerdConfig } from './workerd-config.ts'

export interface WorkerOptions extends WorkerSetup, ProcessOptions {
  /** Without this, workerd does not log an exception in an object's socket handler. */
  readonly isVerbose?: boolean
}

/** Starts a bundled Worker. Wait for `listening` before you send requests to it. */
export function launchWorker(options: WorkerOptions): Workerd {
  mkdirSync(options.stateFolder, { recursive: true })

  // The configuration contains secrets, so it is deleted as soon as workerd has read it.
  const folder = mkdtempSync(join(tmpdir(), 'waypost-'))
  const removeFolder = () => {
    process.off('exit', removeFolder)
    rmSync(folder, { recursive: true, force: true, maxRetries: 3 })
  }

  try {
    const workerd = launchFrom(folder, options)

    // Windows may refuse to delete files that a running process has mapped.
    const filesReleased: Promise<unknown> =
      process.platform === 'win32' ? workerd.ended : workerd.listening
    void filesReleased.then(removeFolder, removeFolder)

    // If we exit first, this runs after the listener with which `spawnWorkerd` kills workerd.
    process.once('exit', removeFolder)

    return workerd
  } catch (error) {
    removeFolder()
    throw error
  }
}

/** Writes the modules and the configuration to a folder, and starts workerd with them. */
function launchFrom(folder: string, options: WorkerOptions): Workerd {
  for (const [name, source] of Object.entries(options.modules)) {
    writeFileSync(join(folder, name), source)
  }

  const sockets = listSockets(options)
  const configFile = join(folder, 'config.capnp')
  writeFileSync(configFile, workerdConfig(options, sockets), { mode: 0o600 })

  const flags = options.isVerbose ? ['--verbose'] : []
  return spawnWorkerd([configFile, ...flags], options, sockets.length)
}
