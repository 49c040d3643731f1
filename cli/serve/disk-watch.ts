// Tells the Worker when the disk is nearly full, and when it has space again, because workerd
// cannot find that out itself. protocol/core/edge/allowance/full-disk.ts says what the edge refuses
// meanwhile.

import { once } from 'node:events'
import { statfs } from 'node:fs/promises'
import { request } from 'node:http'
import { DISK_REPORTER } from '../../protocol/core/edge/allowance/full-disk.ts'
import { say } from '../terminal.ts'
import type { ServeConfig } from './serve-config.ts'

const CHECK_EVERY_MS = 1_000
/** This much stays free for deletions, and for what arrives between two checks. */
const RESERVE_BYTES = 500_000_000
/** A small disk keeps only this share free. */
const RESERVE_SHARE_MAX = 0.1
/** Every object has files of its own, so a disk can run out of inodes first. */
const RESERVE_INODES = 1_000

/** Resolves after the first check, to a function that ends the watch. */
export async function watchDisk(
  folder: string,
  workerdPort: number,
  config: ServeConfig,
): Promise<() => void> {
  const url = `http://127.0.0.1:${workerdPort}${findWorkerPath(config)}`
  let wasNearlyFull = false
  let hasFailed = false
  let isStopped = false

  async function check(): Promise<void> {
    if (isStopped) {
      return
    }

    try {
      const isFull = await isNearlyFull(folder)
      if (isFull !== wasNearlyFull) {
        await report(url, isFull)
        wasNearlyFull = isFull
        say(
          `The disk of ${folder} ${isFull ? 'is nearly full, so new data is refused' : 'has space again'}.`,
        )
      }

      hasFailed = false
    } catch (error) {
      if (!hasFailed) {
        say(`Could not watch the disk's free space: ${error}`)
      }

      hasFailed = true
    }

    setTimeout(check, CHECK_EVERY_MS).unref()
  }

  await check()
  return () => {
    isStopped = true
  }
}

/** A file system without a fixed size or number of inodes reports a total of 0. */
async function isNearlyFull(folder: string): Promise<boolean> {
  const { bsize, blocks, bavail, files, ffree } = await statfs(folder)
  const lacksBytes = bavail < Math.min(RESERVE_BYTES / bsize, RESERVE_SHARE_MAX * blocks)
  const lacksInodes = ffree < Math.min(RESERVE_INODES, RESERVE_SHARE_MAX * files)

  return lacksBytes || lacksInodes
}

/** Returns a path that reaches the Worker, and not the site's files. */
function findWorkerPath({ assets }: ServeConfig): string {
  const rules = typeof assets?.run_worker_first === 'object' ? assets.run_worker_first : []
  const rule = rules.findLast((each) => !each.startsWith('!')) ?? '/*'

  return rule.replaceAll('*', DISK_REPORTER)
}

async function report(url: string, isFull: boolean): Promise<void> {
  const headers = { 'CF-Connecting-IP': DISK_REPORTER }
  const sent = request(url, { method: 'PUT', headers, agent: false }).end(JSON.stringify(isFull))
  const [response] = await once(sent, 'response')
  response.resume()

  if (response.statusCode !== 204) {
    throw new Error(`the Worker answered with status ${response.statusCode}`)
  }
}
