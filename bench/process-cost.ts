// Measures the CPU seconds (all threads, user and kernel) and the resident memory of a process.
// Elapsed time would depend more on other programs on the machine than on the server.

import { execFileSync } from 'node:child_process'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { setTimeout } from 'node:timers/promises'

// The unit of the times in /proc. USER_HZ is part of the kernel's ABI, and is 100 on every Linux
// that Node supports.
const TICKS_PER_SECOND = 100
const SETTLE_MS = 100

export function cpuSeconds(pid: number): number {
  const path = `/proc/${pid}/stat`
  if (existsSync(path)) {
    // The second field is the command name in parentheses, which may contain anything. The fields
    // after it are fixed.
    const fields = readFileSync(path, 'utf8')
      .replace(/^.*\) /s, '')
      .split(' ')
    return (Number(fields[11]) + Number(fields[12])) / TICKS_PER_SECOND
  }

  const time = execFileSync('ps', ['-o', 'time=', '-p', String(pid)], { encoding: 'utf8' }).trim()
  return time.split(/[-:]/).reduce((sum, part) => sum * 60 + Number(part), 0)
}

/**
 * Returns the CPU time, with microsecond precision where Linux provides it. Use this for work that
 * is too short to measure in ticks, in a process whose threads do not exit. When measuring another
 * process, wait until it is idle, because Linux updates a thread's CPU time only when the thread
 * stops running.
 */
export function cpuMilliseconds(pid: number): number {
  if (pid === process.pid) {
    const { user, system } = process.cpuUsage()
    return (user + system) / 1_000
  }

  const threads = `/proc/${pid}/task`
  if (!existsSync(`/proc/${pid}/schedstat`)) {
    return cpuSeconds(pid) * 1_000
  }

  let nanoseconds = 0
  for (const thread of readdirSync(threads)) {
    try {
      nanoseconds += Number(readFileSync(`${threads}/${thread}/schedstat`, 'utf8').split(' ')[0])
    } catch {
      // The thread has ended since it was listed.
    }
  }

  return nanoseconds / 1e6
}

/**
 * Returns the CPU time of a process's main thread, which is where workerd runs JavaScript. The
 * caveat of `cpuMilliseconds` applies.
 */
export function mainThreadMilliseconds(pid: number): number {
  const path = `/proc/${pid}/task/${pid}/schedstat`
  return existsSync(path)
    ? Number(readFileSync(path, 'utf8').split(' ')[0]) / 1e6
    : cpuMilliseconds(pid)
}

/**
 * Returns the CPU milliseconds that a server spends on the work, including what it does shortly
 * after its last response.
 */
export async function cpuCost(pid: number, work: () => Promise<unknown>): Promise<number> {
  await setTimeout(SETTLE_MS)
  const beforeMs = cpuMilliseconds(pid)
  await work()
  await setTimeout(SETTLE_MS)

  return cpuMilliseconds(pid) - beforeMs
}

export function residentKilobytes(pid: number): number {
  const path = `/proc/${pid}/status`
  if (existsSync(path)) {
    return Number(/^VmRSS:\s+(\d+)/m.exec(readFileSync(path, 'utf8'))?.[1])
  }

  return Number(execFileSync('ps', ['-o', 'rss=', '-p', String(pid)], { encoding: 'utf8' }).trim())
}
