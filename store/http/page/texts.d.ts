/** The text of each file of the built dashboard, by its URL path. test/package/page.js writes the module. */
export declare const PAGE_TEXTS: Readonly<Record<string, string>>
