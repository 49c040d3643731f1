// Keeps the value that was made of a deployment's settings, so that requests and objects do not make it again. A room whose settings are
// read anew takes a tenth longer to begin.

/** Calls `read` again only if one of the named settings has changed. Errors are not kept. */
export function memoized<Given, Value>(
  names: readonly (keyof Given)[],
  read: (given: Given) => Value,
): (given: Given) => Value {
  let known: { readonly given: readonly unknown[]; readonly value: Value } | undefined
  return (given) => {
    if (known === undefined || !isSame(names, given, known.given))
      known = { given: names.map((name) => given[name]), value: read(given) }
    return known.value
  }
}

function isSame<Given>(names: readonly (keyof Given)[], given: Given, before: readonly unknown[]): boolean {
  for (let at = 0; at < names.length; at++) if (given[names[at] as keyof Given] !== before[at]) return false
  return true
}
