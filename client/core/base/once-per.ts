// Attaches state to an object, such as a feature's state to its client, without keeping that object
// alive.

/**
 * Returns a function that calls `create` the first time it sees a key, and returns the same value
 * for that key from then on.
 *
 * @example
 * const loaderOf = oncePer((host: FeatureHost) => new Loader(host))
 */
export function oncePer<Key extends object, Value>(
  create: (key: Key) => Value,
): (key: Key) => Value {
  const values = new WeakMap<Key, Value>()
  return (key) => {
    if (!values.has(key)) {
      values.set(key, create(key))
    }

    return values.get(key) as Value
  }
}
