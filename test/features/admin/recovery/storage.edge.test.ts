// Tests the backup routes with kinds of tables and values that no Durable Object class uses yet.

import { runInDurableObject } from 'cloudflare:test'
import { env } from 'cloudflare:workers'
import { expect, it, vi } from 'vitest'
import type { Page } from '../../../../protocol/features/admin/recovery/pages.ts'
import { administered, asAdmin } from '../../../support/edge/admin.ts'
import { fetchEdge } from '../../../support/edge/request.ts'

const { SERVICE_OBJECTS } = env as unknown as { SERVICE_OBJECTS: DurableObjectNamespace }
const VALUE = {
  bytes: Uint8Array.of(1, 2),
  map: new Map([[1n, new Set([undefined, Number.NaN])]]),
  at: new Date(5),
  Map: [null],
}
const ALARM_AT_MS = Date.UTC(2100, 0)

const inside = <T>(name: string, use: (storage: DurableObjectStorage) => T) =>
  runInDurableObject(SERVICE_OBJECTS.getByName(`${name}#blacklist`), (_, { storage }) =>
    use(storage),
  )
const path = (name: string, query = '') =>
  `/v1/backup/storage?binding=SERVICE_OBJECTS&name=${name}%23blacklist${query}`
const put = async (name: string, content: unknown, query: string) => {
  const { body } = await asAdmin('PUT', path(name, query), content)
  return body.outcome ?? body.error.message
}

async function read(name: string) {
  const contents: Page['content'][] = []
  for (let query = ''; ;) {
    const { content, next } = (await asAdmin('GET', path(name, query))).body as unknown as Page
    contents.push(content)

    if (next === null) {
      return contents
    }

    query = `&cursor=${encodeURIComponent(next)}`
  }
}

function fill(storage: DurableObjectStorage): Promise<void> {
  const { sql, kv } = storage
  sql.exec(`CREATE TABLE "odd ""name" (a, b); CREATE INDEX by_b ON "odd ""name" (b);
    CREATE TABLE keyed (x BLOB, y TEXT, z BLOB, PRIMARY KEY (y, x)) WITHOUT ROWID`)

  for (let row = 0; row < 40; row++) {
    sql.exec('INSERT INTO "odd ""name" VALUES (?, ?)', row % 2 ? null : 1.5, `"\n${row % 3}`)
    sql.exec(
      'INSERT INTO keyed VALUES (?, ?, randomblob(100000))',
      Uint8Array.of(row).buffer,
      `${row % 2}`,
    )

    kv.put(`key ${row}`, VALUE)
  }

  return storage.setAlarm(ALARM_AT_MS)
}

it('a backup copies arbitrary tables, indexes, values and the alarm in pages, and a restore takes effect only with its last page', () =>
  administered(async () => {
    await inside('n/source', fill)
    const pages = await read('n/source')
    expect(pages.map(({ rows, entries }) => rows.length + entries.length)).toEqual([32, 88])
    await inside('n/copy', ({ kv }) => kv.put('newer', 1))
    expect(await put('n/copy', pages[0], '&restore=a')).toBe('skipped')
    expect(await put('n/copy', pages[0], '&restore=b&replace=true')).toBe('staged')
    expect(await put('n/copy', pages[1], '&restore=c&replace=true&page=1&last=true')).toMatch(
      /page 0 is missing/,
    )
    expect(
      await put(
        'n/copy',
        { rows: [['none', 1]], entries: [] },
        '&restore=b&replace=true&page=1&last=true',
      ),
    ).toMatch(/no such table/)

    expect(await read('n/copy')).toMatchObject([{ schema: [], entries: [['newer', 1]] }])

    expect(await put('n/copy', pages[1], '&restore=b&replace=true&page=1&last=true')).toBe(
      'restored',
    )
    expect(JSON.stringify(await read('n/copy')) === JSON.stringify(pages)).toBe(true)
    expect(
      await inside('n/copy', (storage) =>
        Promise.all([storage.kv.get('key 7'), storage.getAlarm()]),
      ),
    ).toEqual([VALUE, ALARM_AT_MS])
  }))

it('a restore reports a full disk as a quota of the edge, and not as a refusal of the page', () =>
  administered(async () => {
    const fault = new Error('database or disk is full: SQLITE_FULL')
    await inside('n/full', ({ kv }) => {
      vi.spyOn(kv, 'put').mockImplementationOnce(() => {
        throw fault
      })
    })

    const page = { schema: [], rows: [], entries: [['key', 1]] }
    const { status, body } = await asAdmin('PUT', path('n/full', '&restore=a&last=true'), page)
    expect([status, body.error.code]).toEqual([429, 'quota'])
  }))

it.each([
  [new Error('the time is before this database existed'), 400],
  [new Error('internal error; reference = 1'), 500],
  [Object.assign(new Error('the connection was lost'), { retryable: true }), 500],
])('a rollback that fails with "%s" answers with status %i', (error, status) =>
  administered(async () => {
    await inside('n/past', (storage) => {
      vi.spyOn(storage, 'getBookmarkForTime').mockRejectedValueOnce(error)
    })

    const response = await asAdmin('POST', path('n/past', `&at=${Date.now() - 1_000}`))
    expect(response.status).toBe(status)
  }),
)

it('a backup keeps negative zero and invalid dates', () =>
  administered(async () => {
    const values = [-0, new Date(Number.NaN)]
    await inside('n/odd', ({ kv }) => kv.put('values', values))
    const [page] = await read('n/odd')

    expect(await put('n/odd-copy', page, '&restore=a&last=true')).toBe('restored')
    expect(await inside('n/odd-copy', ({ kv }) => kv.get('values'))).toEqual(values)
  }))

it('a backup continues with the next table if the one at its cursor has been dropped', () =>
  administered(async () => {
    await inside('n/dropped', fill)
    const first = (await asAdmin('GET', path('n/dropped'))).body as unknown as Page
    await inside('n/dropped', ({ sql }) => void sql.exec('DROP TABLE keyed'))

    const query = `&cursor=${encodeURIComponent(first.next ?? '')}`
    const second = (await asAdmin('GET', path('n/dropped', query))).body as unknown as Page
    expect(second.content.rows).toHaveLength(40)
  }))

it('the backup version of an object changes after a write to a table or a key, but not after a read', () =>
  administered(async () => {
    const version = async () => (await asAdmin('GET', path('n/changing'))).body.version
    await inside('n/changing', ({ sql }) => void sql.exec('CREATE TABLE any (a)'))
    const versions = [await version(), await version()]
    await inside('n/changing', ({ sql }) => void sql.exec('INSERT INTO any VALUES (1)'))
    versions.push(await version())
    await inside('n/changing', ({ kv }) => kv.put('key', 1))
    versions.push(await version())
    expect(versions.map((each) => versions.indexOf(each))).toEqual([0, 0, 2, 3])
  }))

it('the backup routes refuse a missing admin token, a binding that is not backed up, and a request to erase a real network', () =>
  administered(async () => {
    for (const method of ['GET', 'PUT', 'POST', 'DELETE']) {
      expect((await fetchEdge(path('n/source'), { method })).status).toBe(401)
    }

    expect((await fetchEdge('/v1/backup/objects')).status).toBe(401)

    for (const binding of ['ROOMS', 'ADMIN_TOKEN', 'constructor']) {
      expect((await asAdmin('GET', `/v1/backup/storage?binding=${binding}&name=a`)).status).toBe(
        400,
      )
    }

    expect((await asAdmin('GET', path('n/source', '&cursor=nonsense'))).status).toBe(400)
    expect((await asAdmin('DELETE', path('n/source'))).body.error.message).toMatch(
      /only objects in the network of a drill/,
    )
  }))
