// `npx waypost drill`: proves that backups of an edge work. It writes to a network of its own, backs that up, erases it, restores it,
// and compares. No other network is touched.

import { createHash, randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { AdminApi } from '../../admin-api.ts'
import { CommandError } from '../../command-error.ts'
import { backUp, listObjects, readObjects, STORAGE } from './backup.ts'
import { type FilePage, readBackup } from './backup-file.ts'
import { DrillData } from './drill-data.ts'
import { counted, inParallel, say, secondsSince } from './progress.ts'
import { restoreFile } from './restore.ts'

/** A larger drill would exceed the quota of its mailboxes. */
const COUNT_MAX = 100_000

export async function drill(edge: string | undefined, countText = '10000'): Promise<void> {
  const api = new AdminApi(edge, 'drill https://my-app.example/edge')
  const count = Number(countText)
  if (!Number.isInteger(count) || count < 2 || count > COUNT_MAX)
    throw new CommandError(`--count must be a whole number from 2 to ${COUNT_MAX}.`)
  const network = `drill-${randomBytes(16).toString('hex')}`
  // Checks the token and the network before anything is written.
  await listObjects(api, network).catch((error: Error) => {
    if (!error.message.includes('NETWORKS')) throw error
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
    await erase(api, network).catch(() =>
      say(`The network ${network} could not be erased. Its data expires.`),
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
  const stored = () => digestsOf(readObjects(api, network, { objects: 0, rows: 0, changing: [] }))
  await step('Write', async () => {
    await data.write(count)
    return `${counted(Math.ceil(count / 2), 'message')} and ${counted(Math.floor(count / 2), 'record')}`
  })
  await step('Back up', async () => {
    const { objects, rows } = await backUp(api, file, network)
    return `${counted(rows, 'row')} of ${counted(objects, 'object')}`
  })
  await step('Erase', async () => {
    await erase(api, network)
    check((await stored()).size, 'object', 'still had data after erasing')
    return 'all objects are empty'
  })
  await step('Restore', async () =>
    counted((await restoreFile(api, file, { replace: true })).restored, 'object'),
  )
  await step('Compare', async () => {
    const [before, after] = [await digestsOf(readBackup(file)), await stored()]
    const names = new Set([...before.keys(), ...after.keys()])
    check(
      [...names].filter((name) => before.get(name) !== after.get(name)).length,
      'object',
      'differed from the backup',
    )
    check(await data.countMissing(), 'item', 'could not be read back')
    return 'all rows are equal, and users can read them'
  })
}

async function step(name: string, run: () => Promise<string>): Promise<void> {
  const startMs = performance.now()
  const result = await run()
  say(`  ${name.padEnd(8)} ${secondsSince(startMs).padStart(7)}  ${result}`)
}

function check(count: number, noun: string, problem: string): void {
  if (count > 0)
    throw new CommandError(
      `The drill failed: ${counted(count, noun)} ${problem}.`,
      'Do not rely on backups of this edge. Please report this.',
    )
}

async function erase(api: AdminApi, network: string): Promise<void> {
  await inParallel(await listObjects(api, network), (object) => api.request('DELETE', STORAGE, { ...object }))
}

/** Returns a hash of the schema and data of each object. */
async function digestsOf(pages: AsyncIterable<FilePage>): Promise<Map<string, string>> {
  const digests = new Map<string, string>()
  for await (const { binding, name, page, content } of pages) {
    const before = page === 0 ? '' : digests.get(`${binding} ${name}`)
    digests.set(
      `${binding} ${name}`,
      createHash('sha256').update(`${before}`).update(JSON.stringify(content)).digest('hex'),
    )
  }
  return digests
}
