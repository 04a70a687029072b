/** The text of each file of the built dashboard, by its URL path. test/build-scripts/page.js writes the module. */
export declare const PAGE_TEXTS: Readonly<Record<string, string>>
