// Limits for persistent identities.

/**
 * Maximum length of an identity's name. Escaping the name for use as a file name can triple its
 * length, and file names are limited to 255 characters.
 */
export const IDENTITY_NAME_LENGTH_MAX = 64

/** Maximum length of a passphrase. A longer passphrase throws a RangeError. */
export const PASSPHRASE_LENGTH_MAX = 1_024
