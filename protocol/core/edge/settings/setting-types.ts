// Building blocks for declaring the edge's settings. A setting consists of a description, a
// default, and a function that parses and validates the value from wrangler.toml or a secret. Error
// messages always name the setting and never contain a secret.

/** One setting. `Raw` is the type of its value in the configuration, before parsing. */
export interface Setting<Value, Raw = string> {
  /** What the setting does. docs/reference/settings.md repeats this text. */
  readonly description: string
  /** The default value, formatted for docs/reference/settings.md. */
  readonly default: string
  readonly min?: number
  readonly max?: number
  readonly isSecret: boolean
  /**
   * Parses the configured value, or returns the default if there is none. Throws a RangeError if
   * the value is invalid.
   */
  read(name: string, raw: Raw | undefined): Value
}

export interface Range {
  readonly default: number
  readonly min: number
  readonly max: number
}

/**
 * Declares a whole-number setting.
 *
 * @example
 * const RETRIES = integer('Number of retries before a call fails', { default: 3, min: 0, max: 10 })
 */
export function integer(description: string, range: Range): Setting<number, string | number> {
  const { min, max } = range
  return {
    description,
    default: `${range.default}`,
    min,
    max,
    isSecret: false,
    read(name, raw) {
      if (isAbsent(raw)) {
        return range.default
      }

      const value = Number(raw)
      if (!Number.isInteger(value) || value < min || value > max) {
        throw new RangeError(`${name} must be a whole number from ${min} to ${max}, not ${raw}`)
      }

      return value
    },
  }
}

/** Declares a setting whose value is one of a fixed list of words. */
export function oneOf<Word extends string>(
  description: string,
  { words, default: defaultWord }: { readonly words: readonly Word[]; readonly default: Word },
): Setting<Word> {
  return {
    description,
    default: `\`${defaultWord}\``,
    isSecret: false,
    read(name, raw) {
      if (isAbsent(raw)) {
        return defaultWord
      }

      const word = words.find((candidate) => candidate === raw)
      if (word === undefined) {
        throw new RangeError(`${name} must be one of ${words.join(', ')}, not ${raw}`)
      }

      return word
    },
  }
}

interface TextOptions<Value> {
  /** It goes through `parse` too, so it is always a value that an operator could have set. */
  readonly default: string
  /** The error message for invalid text is the setting's name followed by this. */
  readonly requirement: string
  /** Returns undefined for invalid text. */
  readonly parse: (text: string) => Value | undefined
}

export function text<Value>(description: string, options: TextOptions<Value>): Setting<Value> {
  const { default: defaultText, requirement, parse } = options
  return {
    description,
    default: defaultText === '' ? 'none' : `\`${defaultText}\``,
    isSecret: false,
    read(name, raw) {
      const value = parse(isAbsent(raw) ? defaultText : `${raw}`.trim())
      if (value === undefined) {
        throw new RangeError(`${name} ${requirement}, not ${raw}`)
      }

      return value
    },
  }
}

interface JsonOptions<Value> {
  readonly default: Value
  /** How the documentation shows the default. */
  readonly shown: string
  readonly requirement: string
  readonly parse: (value: unknown) => Value | undefined
}

/**
 * Declares a structured setting. It can be written as JSON text, or as a table in wrangler.toml,
 * which arrives already parsed.
 */
export function json<Value>(description: string, options: JsonOptions<Value>): Setting<Value> {
  const { requirement, parse } = options
  return {
    description,
    default: options.shown,
    isSecret: false,
    read(name, raw) {
      if (isAbsent(raw)) {
        return options.default
      }

      const value = parse(typeof raw === 'string' ? parseJson(name, raw) : raw)
      if (value === undefined) {
        throw new RangeError(`${name} ${requirement}`)
      }

      return value
    },
  }
}

/**
 * Declares a secret. `parse` throws if the secret is invalid, and must keep the secret out of its
 * error message.
 */
export function secret<Value>(
  description: string,
  parse: (name: string, text: string) => Value,
): Setting<Value> {
  return {
    description,
    default: '',
    isSecret: true,
    read: (name, raw) => parse(name, isAbsent(raw) ? '' : `${raw}`),
  }
}

function isAbsent(raw: unknown): raw is undefined | '' {
  return raw === undefined || raw === null || raw === ''
}

function parseJson(name: string, text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    throw new RangeError(`${name} is not JSON`)
  }
}

export type SettingTable = Readonly<Record<string, Setting<unknown, never>>>

/** The unparsed settings of a table, as they arrive in a Worker's environment. */
export type RawValuesOf<Table extends SettingTable> = {
  readonly [Name in keyof Table]?: Exclude<Parameters<Table[Name]['read']>[1], undefined>
}
/** The parsed settings of a table. */
export type ValuesOf<Table extends SettingTable> = {
  readonly [Name in keyof Table]: ReturnType<Table[Name]['read']>
}

/** Parses every setting of a table. Throws a RangeError that names the first invalid setting. */
export function readSettings<Table extends SettingTable>(
  table: Table,
  env: RawValuesOf<Table>,
): ValuesOf<Table> {
  const entries = Object.entries(table).map(([name, { read }]) => [
    name,
    read(name, env[name] as never),
  ])

  return Object.fromEntries(entries) as ValuesOf<Table>
}

/** Returns an error message for each invalid setting. */
export function findSettingProblems(
  table: SettingTable,
  env: Readonly<Record<string, unknown>>,
): readonly string[] {
  return Object.entries(table).flatMap(([name, { read }]) => {
    try {
      read(name, env[name] as never)
      return []
    } catch (error) {
      if (!(error instanceof RangeError)) {
        throw error
      }

      return [error.message]
    }
  })
}

/**
 * Caches a value derived from settings, and calls `read` again only when one of the named settings
 * changes. Errors are not cached. Without this cache, parsing the settings makes a room about 10%
 * slower to start.
 */
export function memoized<Env, Value>(
  names: readonly (keyof Env)[],
  read: (env: Env) => Value,
): (env: Env) => Value {
  let cached: { readonly inputs: readonly unknown[]; readonly value: Value } | undefined

  return (env) => {
    const hasChanged = (name: keyof Env, index: number) => env[name] !== cached?.inputs[index]
    if (cached === undefined || names.some(hasChanged)) {
      cached = { inputs: names.map((name) => env[name]), value: read(env) }
    }

    return cached.value
  }
}
