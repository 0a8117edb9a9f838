// Drives the page of a lab, and the console of its first node, in headless Chromium.
//
// Arguments: the address of the page, that of the node's admin port, and the name of a large key. If
// MERIDIAN_TEST_PICTURES names a folder, screenshots go there.

const assert = require("node:assert/strict");
const { execSync } = require("node:child_process");
const { once } = require("node:events");
const http = require("node:http");
const { chromium } = require("playwright-core");

/** @import { Browser, Page } from "playwright-core" */

const [LAB, ADMIN, KEY] = process.argv.slice(2);
const PREFIX = "/some/prefix";
const SIZES = { desktop: { width: 1280, height: 900 }, phone: { width: 375, height: 740 } };

/** @type {string[]} Errors of scripts, breaches of the security policy, and requests outside the page's own path. */
const faults = [];

/** @type {(browser: Browser, url: string) => Promise<Page>} */
async function open(browser, url) {
  const page = await browser.newPage({ viewport: SIZES.desktop, reducedMotion: "reduce" });
  page.setDefaultTimeout(60_000);
  page.on("pageerror", (error) => faults.push(error.stack));
  page.on("console", (message) => message.text().includes("Content Security Policy") && faults.push(message.text()));
  page.on("request", (request) => request.url().startsWith(url) || faults.push(request.url()));
  await page.goto(url);
  return page;
}

/** @type {(page: Page, selector: string, text: string | RegExp) => Promise<void>} */
async function sees(page, selector, text) {
  await page.locator(selector, { hasText: text }).first().waitFor().catch(async () => {
    assert.fail(`no ${selector} with ${text} in:\n${await page.innerText("body")}\n${faults.join("\n")}`);
  });
}

/** Checks that the page fits each width.
 * @type {(page: Page, name: string) => Promise<void>} */
async function fits(page, name) {
  for (const size of ["phone", "desktop"]) {
    await page.setViewportSize(SIZES[size]);
    await page.waitForFunction(() => document.documentElement.scrollWidth <= innerWidth);
    const folder = process.env.MERIDIAN_TEST_PICTURES;
    if (folder) await page.screenshot({ path: `${folder}/${name}-${size}.png`, fullPage: true });
  }
}

/** Serves the admin port below a prefix, as an ingress does.
 * @type {() => Promise<http.Server>} */
async function startProxy() {
  const proxy = http.createServer((request, response) => {
    const forwarded = http.request(`http://${ADMIN}${request.url.slice(PREFIX.length)}`, { headers: request.headers });
    forwarded.on("response", (answer) => answer.pipe(response.writeHead(answer.statusCode, answer.headers)));
    forwarded.on("error", () => response.destroy()).end();
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  return proxy.unref();
}

/** @type {(browser: Browser) => Promise<void>} */
async function drive(browser) {
  const proxy = await startProxy();
  const node = await open(browser, `http://127.0.0.1:${proxy.address().port}${PREFIX}/`);
  const lab = await open(browser, `http://${LAB}/`);
  for (const page of [node, lab]) {
    await sees(page, "h1", "All 3 regions are current");
    await sees(page, "[data-link='eu-west ap-south'].good", /\d m?s/);
    await sees(page, ".slots", "8192–16383");
    await sees(page, "#plots .u-legend", /eu-west.*\d m?s/);
  }

  assert(!(await node.content()).includes("window.ran"), "a key is named without a log-in");
  await node.getByRole("button", { name: "Log in to see key names" }).first().click();
  await node.getByLabel("User").fill("nobody");
  await node.keyboard.press("Enter");
  await sees(node, "output", "Wrong user or password");
  await node.getByLabel("User").fill("default");
  await node.keyboard.press("Enter");
  await sees(node, "[data-list=large] code", KEY);

  await lab.getByLabel("Key", { exact: true }).fill(`${KEY}!`);
  await lab.click("[data-copy=us-east] button");
  await sees(lab, "[data-copy=eu-west]", /us-east at .*arrived after/);
  await Promise.all([fits(node, "node"), fits(lab, "lab")]);

  await lab.locator("[data-region=eu-west]").getByText("Cut off").click();
  await sees(lab, "h1", "eu-west has lost contact with us-east and ap-south");
  await lab.click("[data-copy=us-east] button");
  await sees(lab, "[data-copy=eu-west]", "missing for");
  await sees(lab, "[data-link='ap-south eu-west'].bad", /\d s/);
  // The node cannot know what arrives beyond the cut, or whether that region runs.
  await sees(node, "[data-link='eu-west us-east'].bad", /\d sdown/);
  await sees(node, "[data-link='ap-south eu-west'].unknown", "–unknown");
  await sees(node, "[data-region=eu-west]", "not heard");
  await sees(node, "[data-region=us-east]", "serving");
  await sees(node, ".errors li", "eu-west → us-east");
  await Promise.all([fits(node, "node-cut"), fits(lab, "lab-cut")]);

  await lab.click("[data-copy=eu-west] button");
  await sees(lab, "[data-copy=us-east]", "missing for");
  await lab.getByText("Heal all").click();
  await sees(lab, "[data-copy=us-east]", /eu-west at .*arrived after/);
  await sees(lab, "[data-list=conflicts] li", `${KEY}!`);

  await lab.getByTitle("Kill us-east-2").click();
  await sees(node, "h1", "us-east is unavailable");
  await sees(node, "[data-region=us-east] dl", "Keys–");
  await lab.getByTitle("Kill us-east-1").click();
  await sees(lab, "h1", "us-east does not answer");
  await sees(node, "#headline", /No answerThe figures below are from/);
  await lab.getByTitle("Start us-east-1").click();
  await lab.getByTitle("Start us-east-2").click();
  await sees(node, "[data-region=us-east]", "serving");

  for (const page of [node, lab]) assert.equal(await page.evaluate("window.ran"), undefined);
  assert.deepEqual(faults, []);
}

(async () => {
  const executablePath = execSync("command -v chromium").toString().trim();
  const browser = await chromium.launch({ executablePath, args: ["--no-proxy-server"] });
  await drive(browser).finally(() => browser.close());
})();
