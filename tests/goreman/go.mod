// The tutorial's cluster is started by goreman, as its readers start it. Its sums are kept beside, so that
// the same source is built everywhere, also where the checksum database cannot be asked.
module goreman

go 1.27.0

require github.com/mattn/goreman v0.3.19

require (
	github.com/joho/godotenv v1.5.1 // indirect
	github.com/mattn/go-colorable v0.1.15 // indirect
	github.com/mattn/go-isatty v0.0.22 // indirect
	golang.org/x/sys v0.46.0 // indirect
	gopkg.in/yaml.v3 v3.0.1 // indirect
)
