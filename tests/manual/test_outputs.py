"""The comparison of outputs must notice a wrong manual."""

import runpy
import subprocess
import unittest
from pathlib import Path

PROGRAM = str(Path(__file__).with_name("outputs"))
OUTPUTS = runpy.run_path(PROGRAM)
difference, samples = OUTPUTS["difference"], OUTPUTS["samples"]


class Comparison(unittest.TestCase):
    def test_values_that_vary_between_runs_may_differ(self):
        for shown, printed in [
            ("took = 2.1ms, 20 kB", "took = 1.5s,   1.2 MB"),
            ("expires 2027-01-02T03:04:05Z", "expires 2028-11-12T13:14:15.5Z"),
            ("8e9e05c52164694d, db1\n91bc3c398fb3c146, db2", "a8266ecf031671f, db2\nfd422379fda50e48, db1"),
            ("term ...\n...\ndone", "term 7\nwaiting\ndone"),
        ]:
            self.assertIsNone(difference(shown, printed), shown)

    def test_words_counts_and_order_must_match(self):
        for shown, printed in [
            ("3 members", "2 members"),
            ("healthy", "unhealthy"),
            ("key\nvalue", "value\nkey"),
            ("OK\nOK", "OK"),
            ("https://a\nhttps://a", "https://a"),
            ("...", "anything"),
        ]:
            self.assertIsNotNone(difference(shown, printed), shown)

    def test_repeated_commands_have_their_own_outputs(self):
        page = "```sh\n# note\nget\n```\n```text\nold\n```\n```sh\n# note\nget\n```\nThen:\n```text\nnew\n```\n"
        self.assertEqual([(s.repetition, s.shown) for s in samples("a.md", page)], [(0, "old\n"), (1, "new\n")])

    def test_an_output_that_no_test_can_compare_is_an_error(self):
        for before in ["", "```sh ci\nget\n```\n", "```sh\nget\n```\n## Next\n"]:
            with self.assertRaises(SystemExit):
                list(samples("a.md", before + "```text\nOK\n```\n"))

    def test_an_indented_output_needs_a_migration_test(self):
        check = OUTPUTS["check_indented"]
        tests = 'documented("a.md", "etcdutl revert", &[])'
        block, text = "   ```sh packages\n   etcdutl revert\n   ```\n", "   ```text\n   OK\n   ```\n"
        check("docs/migrate/a.md", block + text, tests)
        for before in ["", block + text, block.replace("packages", "ci"), block.replace("revert", "import")]:
            with self.assertRaises(SystemExit):
                check("docs/migrate/a.md", before + text, tests)
        with self.assertRaises(SystemExit):
            check("docs/migrate/b.md", block + text, tests)

    def test_an_output_of_kubernetes_or_compose_needs_a_test_that_names_its_section(self):
        check, text = OUTPUTS["check_played"], "```text\nOK\n```\n"
        page = "## Install\n```sh kubernetes\nkubectl\n```\n" + text
        check(samples("docs/deploy/helm.md", page))
        for wrong in [page.replace("Install", "Other"), page.replace("kubernetes", "compose"), page + text]:
            with self.assertRaises(SystemExit):
                check(samples("docs/deploy/helm.md", wrong))

    def test_the_exit_status_tells_whether_one_output_matches(self):
        for printed, status in [("revision 7", 0), ("refused", 1)]:
            words = [PROGRAM, "compare", "--", "   revision ...\n", printed]
            ended = subprocess.run(words, capture_output=True, text=True, check=False)
            self.assertEqual((ended.returncode, printed in ended.stderr), (status, bool(status)))


if __name__ == "__main__":
    unittest.main()
