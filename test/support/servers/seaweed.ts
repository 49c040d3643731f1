// Runs SeaweedFS on loopback, as the S3 server of a self-hosted cluster. It checks signatures and
// supports conditional writes, which workerd's leases depend on. conda-forge has it:
// `micromamba create -p DIR -c conda-forge seaweedfs`, then add DIR/bin to the PATH.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, openSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { findProgram } from '../platforms/programs.ts'
import { freePort } from './local-edge.ts'

export interface Bucket {
  readonly url: string
  /** The environment variables with which workerd reaches the bucket. */
  readonly env: Readonly<Record<string, string>>
  stop(): Promise<void>
}

const KEYS = { accessKey: 'waypost', secretKey: 'of-no-deployment' }
export const MISSING_SEAWEED = 'SeaweedFS (`weed`) is not on the PATH; see test/faults/README.md'
const START_MS = 120_000

export async function startBucket(logFile: string): Promise<Bucket> {
  const weed = findProgram('weed')
  if (weed === undefined) {
    throw new Error(MISSING_SEAWEED)
  }

  const folder = mkdtempSync(join(tmpdir(), 'waypost-bucket-'))
  const identities = [
    { name: 'waypost', credentials: [KEYS], actions: ['Admin', 'Read', 'Write', 'List'] },
    // This lets us try a write without signing it. workerd's files are in another folder.
    { name: 'anonymous', actions: ['Write:waypost/probe/*'] },
  ]

  writeFileSync(join(folder, 's3.json'), JSON.stringify({ identities }))

  const options: Record<string, string | number | boolean> = {
    dir: folder,
    ip: '127.0.0.1',
    'ip.bind': '127.0.0.1',
    'master.telemetry': false,
    'master.volumeSizeLimitMB': 256,
    'volume.max': 32,
    'volume.minFreeSpace': 0,
    s3: true,
    's3.config': join(folder, 's3.json'),
    's3.port.iceberg': 0,
    's3.localSocket': join(folder, 's3.sock'),
    'filer.localSocket': join(folder, 'filer.sock'),
  }

  for (const part of ['master', 'volume', 'filer', 's3']) {
    for (const port of ['port', 'port.grpc']) {
      options[`${part}.${port}`] = await freePort()
    }
  }

  const log = openSync(logFile, 'a')
  const args = Object.entries(options).map(([name, value]) => `-${name}=${value}`)

  // Linux shares the CPU out by session. In the session of the clients, the bucket would starve
  // first, and the nodes would lose their leases.
  const child = spawn(weed, ['server', ...args], {
    cwd: folder,
    stdio: ['ignore', log, log],
    detached: true,
  })

  const exited = once(child, 'exit')
  const kill = () => child.kill('SIGKILL')
  process.once('exit', kill)

  const stop = async () => {
    process.off('exit', kill)
    kill()
    await exited
    rmSync(folder, { recursive: true, force: true })
  }

  const endpoint = `http://127.0.0.1:${options['s3.port']}`

  // A bucket is a folder of the filer, so writing a file there creates it. The S3 gateway listens
  // before it can reach the filer and the volume server, so only a write through the gateway shows
  // that it is ready.
  const write = async (url: string) => (await fetch(url, { method: 'PUT', body: 'yes' })).ok
  const isReady = async () =>
    (await write(`http://127.0.0.1:${options['filer.port']}/buckets/waypost/ready`)) &&
    (await write(`${endpoint}/waypost/probe/ready`))

  const endMs = performance.now() + START_MS
  while (!(await isReady().catch(() => false))) {
    if (performance.now() > endMs || child.exitCode !== null) {
      await stop()
      throw new Error(`SeaweedFS did not start; see ${logFile}`)
    }

    await sleep(250)
  }

  const env = {
    AWS_ENDPOINT_URL: endpoint,
    AWS_REGION: 'us-east-1',
    AWS_ACCESS_KEY_ID: KEYS.accessKey,
    AWS_SECRET_ACCESS_KEY: KEYS.secretKey,
  }

  return { url: 's3://waypost/edge', env, stop }
}
