// The part of IndexedDB that the client uses: databases with one object store, string keys and one
// unique index. A transaction runs as a whole in a later event, so a crash before that loses it.

import { currentRealm, type Realm } from './realm.ts'

const LATENCY_MS = 1

interface Row {
  readonly rowKey: string
  readonly bytes?: Uint8Array
  /** The value of the unique index. */
  readonly fence?: string
}

export class KeyRange {
  readonly from: string
  /** Exclusive. */
  readonly to: string

  constructor(from: string, to: string) {
    this.from = from
    this.to = to
  }

  static bound(lower: string, upper: string, isLowerOpen = false, isUpperOpen = false): KeyRange {
    return new KeyRange(isLowerOpen ? `${lower}\0` : lower, isUpperOpen ? upper : `${upper}\0`)
  }
}

interface DatabaseRequest {
  result?: unknown
  error?: unknown
  transaction?: { abort(): void }
  onsuccess?(): void
  onerror?(): void
  onupgradeneeded?(event: { oldVersion: number }): void
}

const copyRow = (row: Row): Row => (row.bytes ? { ...row, bytes: row.bytes.slice() } : { ...row })
const rowBytes = (row: Row) => row.rowKey.length + (row.bytes?.length ?? 0)

class Table {
  readonly storeNames: string[] = []
  /** Sorted by key. */
  rows: Row[] = []

  read(query: string | KeyRange, limit = Number.POSITIVE_INFINITY): Row[] {
    const { start, end } = this.#find(query)
    return this.rows.slice(start, Math.min(end, start + limit)).map(copyRow)
  }

  write(row: Row, mayOverwrite: boolean): void {
    const { start, end } = this.#find(row.rowKey)
    const breaksIndex =
      row.fence !== undefined &&
      this.rows.some(({ fence, rowKey }) => fence === row.fence && rowKey !== row.rowKey)
    if (breaksIndex || (end > start && !mayOverwrite)) {
      throw new DOMException('The key exists already.', 'ConstraintError')
    }

    this.rows.splice(start, end - start, row)
  }

  delete(query: string | KeyRange): void {
    const { start, end } = this.#find(query)
    this.rows.splice(start, end - start)
  }

  #find(query: string | KeyRange) {
    const { from, to } = typeof query === 'string' ? KeyRange.bound(query, query) : query
    return { start: this.#countBelow(from), end: this.#countBelow(to) }
  }

  #countBelow(key: string): number {
    let low = 0
    let high = this.rows.length
    while (low < high) {
      const middle = (low + high) >>> 1
      if ((this.rows[middle] as Row).rowKey < key) {
        low = middle + 1
      } else {
        high = middle
      }
    }

    return low
  }
}

class Transaction {
  error: unknown = null
  oncomplete: (() => void) | undefined
  onabort: (() => void) | undefined
  readonly #connection: DatabaseConnection
  readonly #steps: { readonly request: DatabaseRequest; run(): unknown }[] = []

  constructor(connection: DatabaseConnection, mode: string) {
    this.#connection = connection
    connection.realm.after(LATENCY_MS, () => this.#run(mode === 'readwrite'))
  }

  objectStore() {
    const { table, disk } = this.#connection
    const read = (query: string | KeyRange, limit?: number) => {
      const rows = table.read(query, limit)
      disk.bytesRead += rows.reduce((sum, row) => sum + rowBytes(row), 0)
      return rows
    }

    const write = (row: Row, mayOverwrite: boolean) =>
      this.#request(() => {
        if (disk.isFull) {
          throw new DOMException('The disk is full.', 'QuotaExceededError')
        }

        table.write(row, mayOverwrite)
      })

    return {
      get: (key: string) => this.#request(() => read(key)[0]),
      getAll: (range: KeyRange, limit?: number) => this.#request(() => read(range, limit)),
      add: (row: Row) => write(copyRow(row), false),
      put: (row: Row) => write(copyRow(row), true),
      delete: (query: string | KeyRange) => this.#request(() => table.delete(query)),
    }
  }

  commit(): void {}

  abort(): void {
    this.error = new DOMException('The transaction was aborted.', 'AbortError')
  }

  #request(run: () => unknown): DatabaseRequest {
    const request = {}
    this.#steps.push({ request, run })
    return request
  }

  #run(isWrite: boolean): void {
    const { table, isLost } = this.#connection
    const rowsBefore = isWrite ? [...table.rows] : table.rows

    if (isLost) {
      this.error = new DOMException('The connection to the database was lost.', 'UnknownError')
    }

    for (const { request, run } of this.#steps) {
      try {
        request.result = this.error ? undefined : run()
      } catch (error) {
        this.error = error
      }

      request.error = this.error
      request[this.error ? 'onerror' : 'onsuccess']?.()
    }

    if (this.error) {
      table.rows = rowsBefore
      this.onabort?.()
    } else {
      this.oncomplete?.()
    }
  }
}

class DatabaseConnection {
  readonly realm = currentRealm() as Realm
  readonly disk: Disk
  readonly table: Table
  /** True if the browser has closed the connection, which also aborts its transactions. */
  isLost = false
  onclose: (() => void) | undefined
  onversionchange: (() => void) | undefined

  constructor(disk: Disk, table: Table) {
    this.disk = disk
    this.table = table
    disk.connections.add(this)
  }

  get objectStoreNames(): readonly string[] {
    return this.table.storeNames
  }

  createObjectStore(name: string) {
    this.table.storeNames.push(name)
    return { createIndex() {} }
  }

  transaction(_store: string, mode: string): Transaction {
    if (!this.disk.connections.has(this)) {
      throw new DOMException('The database connection is closing.', 'InvalidStateError')
    }

    return new Transaction(this, mode)
  }

  close(): void {
    this.disk.connections.delete(this)
  }
}

/** The databases of one browser profile. */
export class Disk {
  readonly connections = new Set<DatabaseConnection>()
  bytesRead = 0
  /** While this is true, writes fail with `QuotaExceededError`. */
  isFull = false
  readonly #tables = new Map<string, Table>()

  get rows(): readonly Row[] {
    return [...this.#tables.values()].flatMap(({ rows }) => rows)
  }

  get bytes(): number {
    return this.rows.reduce((sum, row) => sum + rowBytes(row), 0)
  }

  async databases() {
    return [...this.#tables.keys()].map((name) => ({ name }))
  }

  open(name: string): DatabaseRequest {
    return this.#request((request) => {
      const isNew = !this.#tables.has(name)
      const connection = new DatabaseConnection(this, this.#tables.get(name) ?? new Table())
      this.#tables.set(name, connection.table)
      request.result = connection

      if (isNew) {
        const abort = () => {
          connection.close()
          this.#tables.delete(name)
          request.error = new DOMException('The upgrade was aborted.', 'AbortError')
        }

        request.transaction = { abort }
        request.onupgradeneeded?.({ oldVersion: 0 })
      }
    })
  }

  deleteDatabase(name: string): DatabaseRequest {
    for (const connection of this.connections) {
      if (connection.table === this.#tables.get(name)) {
        connection.realm.after(0, () => connection.onversionchange?.())
      }
    }

    return this.#request(() => this.#tables.delete(name))
  }

  /** Closes all connections but keeps the data, as iOS does to a page in the background. */
  loseConnections(): void {
    for (const connection of this.connections) {
      connection.isLost = true
      connection.close()
      connection.realm.after(0, () => connection.onclose?.())
    }
  }

  /** Deletes all data, even if pages are using it. */
  evict(): void {
    this.loseConnections()
    this.#tables.clear()
  }

  #request(run: (request: DatabaseRequest) => void): DatabaseRequest {
    const request: DatabaseRequest = {}
    currentRealm()?.after(LATENCY_MS, () => {
      run(request)
      request[request.error ? 'onerror' : 'onsuccess']?.()
    })

    return request
  }
}
