// The types of settings: how each is read from text, its default, and its error message. Messages
// name the setting, and never contain a secret.

/** `Given` is the type of the value in the configuration. */
export interface Setting<Value, Given = string> {
  /** The effect of the setting, for docs/operations.md. */
  readonly what: string
  /** The default, for the same page. */
  readonly otherwise: string
  readonly least?: number
  readonly most?: number
  readonly isSecret: boolean
  /** Returns the default if nothing is given. Throws RangeError if the value is invalid. */
  read(name: string, given: Given | undefined): Value
}

export interface Range {
  readonly otherwise: number
  readonly least: number
  readonly most: number
}

export function integer(what: string, { otherwise, least, most }: Range): Setting<number, string | number> {
  return {
    what,
    otherwise: `${otherwise}`,
    least,
    most,
    isSecret: false,
    read(name, given) {
      if (isAbsent(given)) return otherwise
      const value = Number(given)
      if (!Number.isInteger(value) || value < least || value > most)
        throw new RangeError(`${name} must be a whole number from ${least} to ${most}, not ${given}`)
      return value
    },
  }
}

export function oneOf<Word extends string>(
  what: string,
  words: readonly Word[],
  otherwise: Word,
): Setting<Word> {
  return {
    what,
    otherwise: `\`${otherwise}\``,
    isSecret: false,
    read(name, given) {
      if (isAbsent(given)) return otherwise
      const word = words.find((one) => one === given)
      if (word === undefined) throw new RangeError(`${name} must be one of ${words.join(', ')}, not ${given}`)
      return word
    },
  }
}

/**
 * Text that `parse` accepts: it returns undefined for invalid text. `must` is the rest of an error message that begins with the setting's
 * name. The default is parsed, too, so it is a value that anyone could set.
 */
export function text<Value>(
  what: string,
  otherwise: string,
  must: string,
  parse: (text: string) => Value | undefined,
): Setting<Value> {
  return {
    what,
    otherwise: otherwise === '' ? 'none' : `\`${otherwise}\``,
    isSecret: false,
    read(name, given) {
      const value = parse(isAbsent(given) ? otherwise : `${given}`.trim())
      if (value === undefined) throw new RangeError(`${name} ${must}, not ${given}`)
      return value
    },
  }
}

/** A value as JSON text, or as a table in wrangler.toml, which arrives as an object. */
export function json<Value>(
  what: string,
  { otherwise, shown }: { readonly otherwise: Value; readonly shown: string },
  must: string,
  parse: (value: unknown) => Value | undefined,
): Setting<Value> {
  return {
    what,
    otherwise: shown,
    isSecret: false,
    read(name, given) {
      if (isAbsent(given)) return otherwise
      const value = parse(typeof given === 'string' ? parsed(name, given) : given)
      if (value === undefined) throw new RangeError(`${name} ${must}`)
      return value
    },
  }
}

/** `parse` throws if the secret is invalid. Its error must not contain the secret. */
export function secret<Value>(what: string, parse: (name: string, text: string) => Value): Setting<Value> {
  return {
    what,
    otherwise: '',
    isSecret: true,
    read: (name, given) => parse(name, isAbsent(given) ? '' : `${given}`),
  }
}

function isAbsent(given: unknown): given is undefined | '' {
  return given === undefined || given === null || given === ''
}

function parsed(name: string, given: string): unknown {
  try {
    return JSON.parse(given)
  } catch {
    throw new RangeError(`${name} is not JSON`)
  }
}

export type SettingTable = Readonly<Record<string, Setting<unknown, never>>>

/** Settings as they arrive: the [vars] of wrangler.toml, and secrets. */
export type Given<Table extends SettingTable> = {
  readonly [Name in keyof Table]?: Exclude<Parameters<Table[Name]['read']>[1], undefined>
}
export type ValuesOf<Table extends SettingTable> = {
  readonly [Name in keyof Table]: ReturnType<Table[Name]['read']>
}

/** Throws RangeError naming the first setting that is invalid. */
export function readSettings<Table extends SettingTable>(table: Table, given: Given<Table>): ValuesOf<Table> {
  const entries = Object.entries(table).map(([name, { read }]) => [name, read(name, given[name] as never)])
  return Object.fromEntries(entries) as ValuesOf<Table>
}

/** Returns a sentence for each setting that is invalid. */
export function problemsIn(table: SettingTable, given: Readonly<Record<string, unknown>>): readonly string[] {
  return Object.entries(table).flatMap(([name, { read }]) => {
    try {
      read(name, given[name] as never)
      return []
    } catch (error) {
      if (!(error instanceof RangeError)) throw error
      return [error.message]
    }
  })
}
