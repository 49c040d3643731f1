// `npx waypost drill`: proves that backups of an edge work. It writes test data to a temporary
// network, then backs up, erases and restores that network, and compares the result with the
// backup. No other network is touched.

import { createHash, randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { plural } from '../../../protocol/core/base/format.ts'
import { AdminApi } from '../../admin-api.ts'
import { CommandError } from '../../command-error.ts'
import { say } from '../../output.ts'
import { saveBackup } from './backup.ts'
import { type FilePage, readBackup } from './backup-file.ts'
import { DrillData } from './drill-data.ts'
import { inParallel, secondsSince } from './progress.ts'
import { restoreFile } from './restore.ts'
import { listObjects, readObjects, STORAGE_ROUTE } from './storage-reader.ts'

/** Maximum number of items that a drill writes. More would exceed the quota of its mailboxes. */
const COUNT_MAX = 100_000

export async function drill(edge: string | undefined, countText = '10000'): Promise<void> {
  const api = new AdminApi(edge, 'drill https://my-app.example/edge')
  const count = Number(countText)
  if (!Number.isInteger(count) || count < 2 || count > COUNT_MAX) {
    throw new CommandError(`--count must be a whole number from 2 to ${COUNT_MAX}.`)
  }

  const network = `drill-${randomBytes(16).toString('hex')}`

  // This request verifies the admin token and the network name before anything is written.
  await listObjects(api, network).catch((error: CommandError) => {
    if (error.code !== 'network-denied') {
      throw error
    }

    throw new CommandError(
      'The drill uses a network of its own, which this edge does not serve.',
      'Add NETWORKS = "drill-*" to the [vars] in wrangler.toml, and deploy.',
    )
  })

  const folder = mkdtempSync(join(tmpdir(), 'waypost-drill-'))
  const data = new DrillData(api.url)
  const startMs = performance.now()

  try {
    await data.open(network)
    await runSteps(api, network, data, count, join(folder, 'backup.gz'))
    say(`\nThe drill passed in ${secondsSince(startMs)}: the restored network is identical.`)
  } finally {
    rmSync(folder, { recursive: true })
    await data.close()
    await erase(api, network).catch(({ message }: Error) =>
      say(`The network ${network} could not be erased. Its data expires. ${message}`),
    )
  }
}

async function runSteps(
  api: AdminApi,
  network: string,
  data: DrillData,
  count: number,
  file: string,
): Promise<void> {
  const hashStoredObjects = () => hashObjects(readObjects(api, network))

  await step('Write', async () => {
    await data.write(count)
    return `${plural(Math.ceil(count / 2), 'message')} and ${plural(Math.floor(count / 2), 'record')}`
  })

  await step('Back up', async () => {
    const { objects, rows } = await saveBackup(api, file, network)
    return `${plural(rows, 'row')} of ${plural(objects, 'object')}`
  })

  await step('Erase', async () => {
    await erase(api, network)

    const remaining = await hashStoredObjects()
    expectNone(remaining.size, 'object', 'still had data after erasing')
    return 'all objects are empty'
  })

  await step('Restore', async () => {
    const { restored } = await restoreFile(api, file, { replace: true })
    return plural(restored, 'object')
  })

  await step('Compare', async () => {
    const before = await hashObjects(readBackup(file))
    const after = await hashStoredObjects()
    const names = new Set([...before.keys(), ...after.keys()])
    const different = [...names].filter((name) => before.get(name) !== after.get(name))
    expectNone(different.length, 'object', 'differed from the backup')

    expectNone(await data.countMissing(), 'item', 'could not be read back')
    return 'all rows are equal, and users can read them'
  })
}

async function step(name: string, run: () => Promise<string>): Promise<void> {
  const startMs = performance.now()
  const result = await run()
  say(`  ${name.padEnd(8)} ${secondsSince(startMs).padStart(7)}  ${result}`)
}

function expectNone(count: number, noun: string, problem: string): void {
  if (count > 0) {
    throw new CommandError(
      `The drill failed: ${plural(count, noun)} ${problem}.`,
      'Do not rely on backups of this edge. Please report this.',
    )
  }
}

async function erase(api: AdminApi, network: string): Promise<void> {
  await inParallel(await listObjects(api, network), (object) =>
    api.request('DELETE', STORAGE_ROUTE, { ...object }),
  )
}

/** Returns a hash of the schema and data of each object. */
async function hashObjects(pages: AsyncIterable<FilePage>): Promise<Map<string, string>> {
  const digests = new Map<string, string>()
  for await (const { binding, name, page, content } of pages) {
    const key = `${binding} ${name}`
    // Each hash includes the one before it. Page 0 starts over, as it does after a repeated read.
    const earlierPages = page === 0 ? '' : digests.get(key)

    const hash = createHash('sha256').update(`${earlierPages}`).update(JSON.stringify(content))
    digests.set(key, hash.digest('hex'))
  }

  return digests
}
