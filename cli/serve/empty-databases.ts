// workerd creates a database file for every object that is ever opened, even a room that stores
// nothing, and never removes it. The allowances cannot count these files, so a stranger could fill
// the disk with them. This file removes them while the server runs.
//
// A file must not be removed while workerd has it open, or the object's next write would be lost.
// workerd can open a file at any moment and offers no lock against that. So we pause the process
// with SIGSTOP, ask Linux which files it has open, remove the others if they are still empty, and
// resume it. An object whose file is missing starts empty, which is what it was.

import type { ChildProcess } from 'node:child_process'
import { globSync, readdirSync, readFileSync, readlinkSync, rmSync, statSync } from 'node:fs'
import { basename, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { say } from '../terminal.ts'

/** A SQLite file of one page holds only the header, because every table needs a page of its own. */
const EMPTY_DATABASE_BYTES = 4_096
/** One pause removes at most this many databases, and fewer than this are not worth a pause. */
const BATCH_SIZE = 500
const PAUSE_ATTEMPTS_MAX = 200
const BETWEEN_PAUSES_MS = 100
const SWEEP_EVERY_MS = 30_000

const fileSize = (path: string) => statSync(path, { throwIfNoEntry: false })?.size ?? 0
/** An object's data may be only in its write-ahead log, for example after a crash. */
const isEmpty = (path: string) =>
  fileSize(path) <= EMPTY_DATABASE_BYTES && fileSize(`${path}-wal`) === 0

/** Runs until workerd has ended. A failed sweep loses nothing, so the server keeps running. */
export async function sweepEmptyDatabases(
  stateFolder: string,
  workerd: ChildProcess,
): Promise<void> {
  while (workerd.exitCode === null) {
    await removeEmptyDatabases(stateFolder, workerd).catch((error) =>
      say(`Could not remove empty databases: ${error}`),
    )
    await sleep(SWEEP_EVERY_MS, undefined, { ref: false })
  }
}

/**
 * Removes the empty databases under `stateFolder` that the running `workerd` does not have open. It
 * works only on Linux.
 */
export async function removeEmptyDatabases(
  stateFolder: string,
  workerd: ChildProcess,
): Promise<void> {
  // Each database is named after its object's id, which has 64 hexadecimal digits.
  const names = globSync(`*/${'?'.repeat(64)}.sqlite`, { cwd: stateFolder })
  let empty = names.map((name) => join(stateFolder, name)).filter(isEmpty)

  while (empty.length >= BATCH_SIZE) {
    const isRunning = workerd.kill('SIGSTOP')
    if (!isRunning) {
      return
    }

    try {
      await waitUntilPaused(workerd)

      const openFiles = listOpenFiles(workerd)
      empty = empty.filter((path) => !openFiles.has(basename(path)))

      // An object may have stored something since we first looked.
      const batch = empty.splice(0, BATCH_SIZE).filter(isEmpty)
      for (const path of batch) {
        removeDatabase(path)
      }
    } finally {
      workerd.kill('SIGCONT')
    }

    await sleep(BETWEEN_PAUSES_MS)
  }
}

/** The signal takes effect a little later, and not before a write to disk has finished. */
async function waitUntilPaused(workerd: ChildProcess): Promise<void> {
  for (let attempt = 0; !isPaused(workerd); attempt++) {
    if (attempt === PAUSE_ATTEMPTS_MAX) {
      throw new Error('workerd did not pause')
    }

    await sleep(1)
  }
}

/** Returns the files' names, without their folders. */
function listOpenFiles(workerd: ChildProcess): Set<string> {
  const links = listProcFolder(workerd, 'fd')
  return new Set(links.map((link) => basename(readlinkSync(link))))
}

function removeDatabase(path: string): void {
  for (const suffix of ['-shm', '-wal', '']) {
    rmSync(path + suffix, { force: true })
  }
}

/**
 * Throws if the folder is unreadable, which must not be mistaken for a process without open files.
 */
const listProcFolder = ({ pid }: ChildProcess, folder: string) =>
  readdirSync(`/proc/${pid}/${folder}`).map((name) => `/proc/${pid}/${folder}/${name}`)

/** In a thread's `stat` file, the state T (stopped) follows its name in parentheses. */
const isPaused = (child: ChildProcess) =>
  listProcFolder(child, 'task').every((thread) =>
    readFileSync(`${thread}/stat`, 'utf8').includes(') T '),
  )
