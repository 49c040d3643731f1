// Slows a browser down to the speed of a cheap phone. DevTools throttles only a page's main thread,
// which would make WebCrypto, WebRTC, TLS and compilation free. So where Linux allows it, each
// thread of the browser gets a control group with a CPU quota of its own.

import { accessSync, constants, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { cleanUpAfter } from './clean-up.ts'

const SLOWDOWN = 6
/** The CPU controller of cgroup v1. */
const CONTROLLER = '/sys/fs/cgroup/cpu'
/** The smallest quota that Linux accepts, which makes the pauses as short as possible. */
const QUOTA_MICROSECONDS = 1_000
const NEW_THREADS_CHECK_MS = 50

export const slowCpuCaveat = hasQuotas() ? undefined : 'with only the main thread throttled'

function hasQuotas(): boolean {
  try {
    accessSync(join(CONTROLLER, 'cpu.cfs_quota_us'), constants.W_OK)
    return true
  } catch {
    return false
  }
}

/** Throttles the page's browser until the result is disposed. */
export async function slowDown(page: Page): Promise<AsyncDisposable> {
  await using stack = new AsyncDisposableStack()
  if (slowCpuCaveat !== undefined) {
    const session = await page.context().newCDPSession(page)
    await session.send('Emulation.setCPUThrottlingRate', { rate: SLOWDOWN })
    return stack.move()
  }

  const parent = join(CONTROLLER, `waypost-bench-${process.pid}`)
  stack.use(cleanUpAfter(removalOf(parent)))
  mkdirSync(parent)

  for (const pid of await processesOf(page)) {
    unlessEnded(() => writeFileSync(join(parent, 'cgroup.procs'), `${pid}`))
  }

  // A new thread or process starts in its creator's group, and shares that quota until we find it.
  const groups = new Map<string, string>()
  const separateThreads = () => {
    const threads = [parent, ...groups.values()].flatMap(threadsIn)
    for (const thread of threads.filter((each) => !groups.has(each))) {
      groups.set(thread, throttleThread(parent, thread))
    }
  }

  separateThreads()
  stack.adopt(setInterval(separateThreads, NEW_THREADS_CHECK_MS), clearInterval)
  return stack.move()
}

function throttleThread(parent: string, thread: string): string {
  const group = join(parent, thread)
  mkdirSync(group)
  writeFileSync(join(group, 'cpu.cfs_period_us'), `${QUOTA_MICROSECONDS * SLOWDOWN}`)
  writeFileSync(join(group, 'cpu.cfs_quota_us'), `${QUOTA_MICROSECONDS}`)
  unlessEnded(() => writeFileSync(join(group, 'tasks'), thread))

  return group
}

function threadsIn(group: string): string[] {
  return readFileSync(join(group, 'tasks'), 'utf8').match(/\d+/g) ?? []
}

/** Linux removes only empty groups, and threads may start or end while we move them out. */
function removalOf(parent: string): string {
  const release = `cat ${parent}/tasks ${parent}/*/tasks |
    while read -r thread; do echo $thread >${CONTROLLER}/tasks; done`
  const remove = `find ${parent} -depth -type d -exec rmdir {} +`
  return `for _ in $(seq 50); do { ${release}; ${remove} && exit; } 2>/dev/null; sleep 0.1; done; exit 1`
}

/** Returns the ids of the browser's processes. */
async function processesOf(page: Page): Promise<number[]> {
  const session = await page.context().browser()!.newBrowserCDPSession()
  const { processInfo } = await session.send('SystemInfo.getProcessInfo')
  await session.detach()

  // Chromium does not list its zygotes, from which new renderers are forked.
  const listed = processInfo.map(({ id }) => id)
  const parents = processInfo
    .filter(({ type }) => type === 'renderer')
    .map(({ id }) => parentOf(id))

  return [...new Set([...listed, ...parents.flat()])]
}

function parentOf(pid: number): number[] {
  const status = unlessEnded(() => readFileSync(`/proc/${pid}/status`, 'utf8'))
  return status === undefined ? [] : [Number(/^PPid:\s*(\d+)/m.exec(status)?.[1])]
}

/** A thread or process may end between being listed and being used. */
function unlessEnded<Result>(use: () => Result): Result | undefined {
  try {
    return use()
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    if (code === 'ESRCH' || code === 'ENOENT') {
      return undefined
    }

    throw error
  }
}
